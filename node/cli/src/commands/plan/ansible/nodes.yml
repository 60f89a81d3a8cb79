# Installs and starts the nodes in hosts.yml. Run it in the directory with mesh.genesis, when `keymesh setup` asks for the nodes.
# You can repeat it. It saves each node's recovery passphrase in that directory, as NODE.recovery, and never shows or logs it.
- name: Start the nodes of keymesh
  hosts: keymesh
  become: true
  gather_facts: false
  vars:
    here: "{{ lookup('env', 'PWD') }}"
    needed: "{{ ['mesh.genesis'] + keymesh_backup_to + keymesh_credentials }}"
    # /run is in memory, so these secrets reach no disk of the machine.
    staging: /run/keymesh-setup
    recovery: /run/keymesh-{{ inventory_hostname }}.recovery
  tasks:
    - name: Check that the protection of the node's key is chosen
      ansible.builtin.assert:
        that: keymesh_protection is defined
        fail_msg: This plan has no TPMs. Set keymesh_protection as hosts.yml shows it.
        quiet: true

    - name: Check that the files are here
      ansible.builtin.assert:
        that: (here ~ '/' ~ item) is file
        fail_msg: "{{ item }} is missing in {{ here }}. The buckets' scripts write the credentials, and `keymesh setup` the other files."
        quiet: true
      loop: "{{ needed }}"
      run_once: true
      any_errors_fatal: true

    - name: Look at the machine
      ansible.builtin.shell: |
        command -v keymesh >/dev/null && echo installed
        command -v apt-get >/dev/null && echo apt
        test -e /var/lib/keymesh/node/node.toml && echo joined
        install -d -m 700 {{ staging }}
      register: found
      changed_when: false

    - block:
        - name: Install the package
          when: "'installed' not in found.stdout_lines"
          vars:
            has_apt: "{{ 'apt' in found.stdout_lines }}"
            pattern: "{{ 'keymesh_*.deb' if has_apt else 'keymesh-[0-9]*.rpm' }}"
            packages: "{{ [keymesh_package] if keymesh_package is defined else query('fileglob', here ~ '/' ~ pattern) }}"
            copied: "{{ staging }}/keymesh.{{ 'deb' if has_apt else 'rpm' }}"
          block:
            - name: Choose the package
              ansible.builtin.assert:
                that: packages | length == 1
                fail_msg: Put exactly one file {{ pattern }} into {{ here }}, or set keymesh_package to its absolute path.
                quiet: true
            - name: Copy the package
              ansible.builtin.copy: { src: "{{ packages[0] }}", dest: "{{ copied }}", mode: "644" }
            - name: Run the package manager
              ansible.builtin.command: "{{ 'apt-get' if has_apt else 'dnf' }} install -y {{ copied }}"

        - name: Copy the genesis, the cards and the credentials
          ansible.builtin.copy: { src: "{{ here }}/{{ item }}", dest: "{{ staging }}/{{ item }}", mode: "600" }
          loop: "{{ needed }}"
          diff: false
          changed_when: false

        # On a machine that has a node, this only checks its mesh, name and zone.
        - name: Set up the node
          ansible.builtin.command:
            chdir: "{{ staging }}"
            argv: >-
              {{ ['keymesh', 'node', 'join', 'mesh.genesis', '--service', '--name', inventory_hostname, '--zone', keymesh_zone,
                  '--advertise', keymesh_advertise | default(ansible_host)]
                 + keymesh_backups | map('regex_replace', '^', '--backup=') | list
                 + keymesh_backup_to | map('regex_replace', '^', '--backup-to=') | list
                 + ([] if '--plain-key' in keymesh_protection else ['--recovery-file', recovery])
                 + keymesh_protection + keymesh_options }}
          register: join
          changed_when: "'joined' not in found.stdout_lines"

        - name: Check that an existing node has these cards and credentials
          when: not join.changed
          ansible.builtin.shell: |
            cd {{ staging }}
            for file in {{ (keymesh_backup_to + keymesh_credentials) | map('quote') | join(' ') }}; do
              copy=/var/lib/keymesh/node/$file
              [ -e "$copy" ] && [ "$(sha256sum < "$file")" != "$(sha256sum < "$copy")" ] || continue
              echo "the node uses another $file; if yours is right, write it to $copy, and restart the service keymesh" >&2
              exit 1
            done
          changed_when: false

        - name: Show what the set-up found
          when: join.changed
          ansible.builtin.debug: { var: join.stderr_lines }
      always:
        - name: Remove the copies
          ansible.builtin.file: { path: "{{ staging }}", state: absent }
          changed_when: false

    - name: Look for the recovery passphrase
      ansible.builtin.stat: { path: "{{ recovery }}", get_checksum: false, get_mime: false }
      register: passphrase_file

    - when: passphrase_file.stat.exists
      block:
        - name: Read the recovery passphrase
          ansible.builtin.slurp: { src: "{{ recovery }}" }
          register: passphrase
          no_log: true
        - name: Save it on this computer
          ansible.builtin.copy:
            content: "{{ passphrase.content | b64decode }}"
            dest: "{{ here }}/{{ inventory_hostname }}.recovery"
            mode: "600"
            backup: true
          delegate_to: localhost
          become: false
          diff: false
          no_log: true
        - name: Remove it from the machine
          ansible.builtin.file: { path: "{{ recovery }}", state: absent }

    - name: Start the node
      ansible.builtin.command: systemctl start keymesh
      changed_when: join.changed
