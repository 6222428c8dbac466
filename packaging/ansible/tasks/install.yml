# Installs or upgrades the package, which starts or restarts the service.

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ solder_package }}"
    dest: "{{ solder_package_copy }}"
    owner: root
    group: root
    mode: "0644"

- name: Read the package's version
  ansible.builtin.command: dpkg-deb --field {{ solder_package_copy }} Version
  register: solder_package_version
  changed_when: false

- name: Install that version
  when: not ansible_check_mode and solder_package_version.stdout != solder_board.version
  block:
    - name: Check that the board can restart
      ansible.builtin.include_tasks: wait.yml
      vars: { solder_goal: restartable }
      when: solder_board.cluster is defined

    # The module `apt` would first download python3-apt, and a board may have no internet access.
    # With --yes, apt-get refuses a downgrade.
    - name: Run apt-get
      ansible.builtin.command: apt-get install --yes --quiet -o DPkg::Lock::Timeout=300 {{ solder_package_copy }}
      environment:
        DEBIAN_FRONTEND: noninteractive
      register: solder_apt
      changed_when: true

    - name: Show the package's messages, such as the path of its backup
      ansible.builtin.debug:
        msg: "{{ messages }}"
      vars:
        messages: "{{ (solder_apt.stdout_lines + solder_apt.stderr_lines) | select('match', 'solder: ') | list }}"
      when: messages | length > 0
