#!/bin/bash
# Copies of solder-singleton@.service from version 0.2.0 call this script.
exec solder singleton "$@"
