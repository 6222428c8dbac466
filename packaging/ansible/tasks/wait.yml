# Waits until the board is `healthy` or `restartable`, as solder_goal says.

- name: Wait until the board is {{ solder_goal }}
  ansible.builtin.command:
    argv: [python3, -c, "{{ solder_script }}", "{{ solder_goal }}"]
    stdin: "{{ solder_script_input | to_json }}"
  register: solder_wait
  check_mode: false
  changed_when: false
  no_log: true

- name: Stop unless the board is {{ solder_goal }}
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} is not {{ solder_goal }}: {{ outcome.problem }}.
      See `solder status` on that board, then run the playbook again.
  vars:
    outcome: "{{ solder_wait.stdout | from_json }}"
  when: outcome.problem is defined
