/* A panic aborts a release build and prints its file and line, so unwind tables would only add over 1 MB. The compiler's
   option to omit them has no effect with link-time optimization. */
SECTIONS { /DISCARD/ : { *(.eh_frame .eh_frame_hdr) } } INSERT AFTER .text
