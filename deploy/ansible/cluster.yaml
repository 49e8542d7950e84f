# Installs or updates trioetcd on each host, from the folder that has the host's name.
# Log in as root, or add --become.  See `trioetcd manual install 'With Ansible'`.
#
#   cluster  the absolute path of the setup directory that `trioetcd util cluster init` has written
#   wheel    the absolute path of trioetcd's wheel
#   extras   optional, such as [s3]
#   flags    optional, for `trioetcd util cluster install`, such as --overwrite or --restore
- name: Install trioetcd
  hosts: all
  serial: 1 # a failure also spares the remaining hosts
  gather_facts: false
  vars:
    extras: ""
    flags: ""
    # Each wheel gets its own environment, so that a member that fails can return to the old one.
    venv: /opt/trioetcd-{{ local_wheel.stat.checksum[:8] }}
  tasks:
    - name: Identify the wheel
      ansible.builtin.stat:
        path: "{{ wheel }}"
      delegate_to: localhost
      become: false
      register: local_wheel

    - name: Create a private directory
      ansible.builtin.tempfile:
        state: directory
      register: scratch
      changed_when: false

    - name: Install from that directory
      block:
        - name: Copy the wheel and the folder
          ansible.builtin.copy:
            src: "{{ item }}"
            dest: "{{ scratch.path }}/"
            mode: "0600"
          loop: ["{{ wheel }}", "{{ cluster }}/machines/{{ inventory_hostname }}"]
          diff: false # the folder has secrets
          changed_when: false

        - name: Install the program
          ansible.builtin.shell:
            cmd: >-
              umask 022 && python3.15 -m venv {{ venv }} &&
              {{ venv }}/bin/pip install '{{ scratch.path }}/{{ wheel | basename }}{{ extras }}'
            creates: "{{ venv }}/bin/trioetcd"

        - name: Install the folder, and restart the member if necessary
          ansible.builtin.command: >-
            {{ venv }}/bin/trioetcd util cluster install --restart {{ flags }}
            {{ scratch.path }}/{{ inventory_hostname }}
          register: installed
          changed_when: "' is unchanged' not in installed.stdout"
      always:
        - name: Delete the private directory
          ansible.builtin.file:
            path: "{{ scratch.path }}"
            state: absent
          changed_when: false

    - name: Put the program on the PATH
      ansible.builtin.file:
        src: "{{ venv }}/bin/trioetcd"
        dest: /usr/local/bin/trioetcd
        state: link
