# The playbook's internal variables. Set your own in the inventory, or with -e.

# Without pipelining, Ansible writes each task's arguments to the SD card, including secrets.
ansible_pipelining: true

solder_script: "{{ lookup('ansible.builtin.file', 'board.py') }}"
solder_script_input:
  user: "{{ solder_user | default('') }}"
  timeout_s: "{{ solder_timeout | default(300) }}"

# The package stays on the board, so that a second run copies nothing.
solder_package_copy: /var/cache/solder-ansible.deb

# What `board.py inspect` has found on this host, before any change.
solder_board: "{{ solder_boards | selectattr('host', 'eq', inventory_hostname) | first }}"
