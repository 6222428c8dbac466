# Changes nothing, and fails unless it is safe to continue. Sets these facts:
#
#   solder_boards    The state of every board in the inventory
#   solder_inviter   The host whose cluster the new boards join. It may have yet to create that cluster
#   solder_members   The hosts that are already in that cluster
#   solder_replaces  The name of the lost member that this host replaces, or ''
#   solder_package   The package for this host

# The cluster may be on boards that --limit leaves out, so they are inspected too.
- name: Inspect every board of the inventory
  ansible.builtin.command:
    argv: [python3, -c, "{{ solder_script }}", inspect]
    stdin: "{{ solder_script_input | to_json }}"
  loop: "{{ groups.boards }}"
  delegate_to: "{{ item }}"
  run_once: true
  register: solder_inspection
  check_mode: false
  changed_when: false
  # With run_once, an unreachable board ends the play unless both of these are set.
  ignore_errors: true
  ignore_unreachable: true
  no_log: true

- name: Collect the results
  ansible.builtin.set_fact:
    solder_boards: "{{ solder_boards | default([]) + [state | combine({'host': item})] }}"
  vars:
    result: "{{ solder_inspection.results | selectattr('item', 'eq', item) | first }}"
    failure:
      problem: "cannot run python3 as root: {{ result.msg | default('') }} {{ result.module_stderr | default('') }}"
    state: "{{ result.stdout | from_json if result.stdout | default('') else failure }}"
  loop: "{{ groups.boards }}"
  run_once: true

- name: Stop at a board that does not respond
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: {{ solder_board.problem | trim }}.
      Repair the board, or leave it out with --limit '!{{ inventory_hostname }}'.
  when: solder_board.problem is defined

- name: Stop at a board that is too old to share a cluster with this version
  ansible.builtin.fail:
    msg: >-
      {{ outdated | join(', ') }}: versions before 0.6.0 cannot be upgraded one board at a time.
      Stop Solder on all boards, and install the new package on each. Then run the playbook again.
  vars:
    outdated: >-
      {{ solder_boards | selectattr('cluster', 'defined') | selectattr('version', 'match', '0[.][1-5][.]')
         | map(attribute='host') | list }}
  run_once: true
  when: outdated | length > 0

- name: Select the cluster
  run_once: true
  vars:
    serving: "{{ solder_boards | selectattr('cluster', 'defined') | list }}"
    used: "{{ serving | selectattr('is_used') | list }}"
    # The package starts an empty cluster on each board. Among those, the busiest has the most to lose.
    candidates: >-
      {{ used | selectattr('is_voter') | list + used + serving | sort(attribute='revision', reverse=true) }}
  block:
    - name: Stop if there are several clusters
      ansible.builtin.fail:
        msg: >-
          These groups of boards have the data of different clusters:
          {% for _, boards in used | groupby('cluster') %}({{ boards | map(attribute='host') | join(', ') }}) {% endfor %}
          Use one inventory for each cluster, or run `sudo solder join --fresh` on the boards whose data you do not need.
      when: used | map(attribute='cluster') | unique | length > 1

    # A single board proves nothing, because it may have been reflashed.
    - name: Stop if the cluster may be on a board that is left out
      ansible.builtin.fail:
        msg: >-
          No board that responds is in a cluster with other boards.
          To create a cluster, run the playbook on all boards, without --limit.
      when:
        - serving | rejectattr('is_alone') | list | length == 0
        - ansible_play_hosts_all | length < groups.boards | length

    - name: Record the members
      ansible.builtin.set_fact:
        solder_inviter: "{{ candidates[0].host if candidates else ansible_play_hosts_all[0] }}"
        solder_members: >-
          {{ serving | selectattr('cluster', 'eq', candidates[0].cluster) | map(attribute='host') | list
             if candidates else [] }}

- name: Find the member that this board was before it was reflashed
  ansible.builtin.set_fact:
    solder_replaces: "{{ solder_board.name if solder_board.name in lost | map(attribute='name') else '' }}"
  vars:
    inviter: "{{ solder_boards | selectattr('host', 'eq', solder_inviter) | first }}"
    found: "{{ solder_boards | selectattr('host', 'in', solder_members) | map(attribute='id') | list }}"
    lost: "{{ inviter.members | default([]) | rejectattr('id', 'in', found) | list }}"
  when: inventory_hostname not in solder_members

# Removing a member is permanent, and the member may be another board with the same hostname.
- name: Stop unless that member may be replaced
  ansible.builtin.fail:
    msg: >-
      The cluster already has a member named {{ solder_replaces }}. If its SD card is lost, run
      `sudo solder join --from-backup FILE` on this board, or pass -e solder_replace={{ solder_replaces }}.
      Otherwise, give this board another hostname.
  when:
    - solder_replaces | default('') != ''
    - solder_replaces not in (solder_replace | default('') | string).split(',') | map('trim')

- name: Select the package
  vars:
    directory: "{{ solder_packages | default(playbook_dir + '/../../target/debian') | expanduser | realpath }}"
    pattern: "{{ directory }}/solder_{{ solder_version | default('') }}*{{ solder_board.architecture }}.deb"
    matches: "{{ query('ansible.builtin.fileglob', pattern) }}"
  block:
    - name: Stop unless exactly one package matches
      ansible.builtin.fail:
        msg: >-
          Expected one file {{ pattern }}, but found {{ matches | length }}.
          Set solder_packages to the directory with the packages, and solder_version if it has several versions.
      when: matches | length != 1

    - name: Record the package
      ansible.builtin.set_fact:
        solder_package: "{{ matches[0] }}"
