# Joins this board with a single-use invitation.

- name: Report the join in check mode
  ansible.builtin.debug:
    msg: "{{ inventory_hostname }} would join the cluster of {{ solder_inviter }}"
  changed_when: true
  when: ansible_check_mode

- name: Invite and join
  when: not ansible_check_mode
  vars:
    invitation: "{{ solder_invite.stdout | from_json }}"
    outcome: "{{ solder_join.stdout | from_json }}"
  block:
    - name: Create an invitation
      ansible.builtin.command:
        argv: [python3, -c, "{{ solder_script }}", invite]
        stdin: "{{ solder_script_input | to_json }}"
      delegate_to: "{{ solder_inviter }}"
      register: solder_invite
      changed_when: invitation.problem is undefined
      no_log: true

    - name: Stop without an invitation
      ansible.builtin.fail:
        msg: "{{ solder_inviter }} cannot create an invitation: {{ invitation.problem }}"
      when: invitation.problem is defined

    - name: Run solder join
      ansible.builtin.command:
        argv: [python3, -c, "{{ solder_script }}", join]
        stdin: "{{ solder_script_input | combine({'url': invitation.url, 'replaces': solder_replaces}) | to_json }}"
      register: solder_join
      changed_when: true
      no_log: true

    - name: Stop if the board has not joined
      ansible.builtin.fail:
        msg: "{{ inventory_hostname }} has not joined: {{ outcome.problem }}"
      when: outcome.problem is defined
