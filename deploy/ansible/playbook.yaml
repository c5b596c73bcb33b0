# Installs modmirror.deb and the directory modmirror-setup, which must be beside this file, on one machine at a time.
# See docs/install.md, "Install with Ansible".
- hosts: modmirror
  become: true
  gather_facts: false
  serial: 1
  tasks:
    - name: Copy the package
      copy: {src: modmirror.deb, dest: /root/}
    - name: Install the package
      apt: {deb: /root/modmirror.deb}
    - name: Copy the setup directory
      copy: {src: modmirror-setup, dest: /root/, mode: "0600", directory_mode: "0700"}
      diff: false
    - name: Install the node
      command: >-
        modmirror install /root/modmirror-setup --replace --json
        --node {{ inventory_hostname }} --zone={{ zone | default('') }} --role={{ node_role | default('') }}
      register: result
      changed_when: result.rc == 0 and (result.stdout | from_json).files | length > 0
    - name: Restart the node if a setting needs that, and wait until it serves
      shell: systemctl restart modmirror && modmirror install /root/modmirror-setup --node {{ inventory_hostname }}
      when: "'restart' in result.stdout | from_json"
