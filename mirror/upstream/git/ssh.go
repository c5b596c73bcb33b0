package git

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"modmirror/mirror/base/textfile"
)

// SSH names the key files for ssh:// repositories. It is the zero value for other schemes.
type SSH struct {
	Key        string // the private key file; the key must not have a passphrase
	KnownHosts string // the known_hosts file; if empty, ssh uses its default
}

// plainName matches a file name that needs no quoting for a shell or ssh.
var plainName = regexp.MustCompile(`^[\w./@+,:-]+$`)

// Check returns an error if the files cannot be used.
func (s SSH) Check() error {
	for _, name := range []string{s.Key, s.KnownHosts} {
		if name == "" {
			continue
		}
		if !plainName.MatchString(filepath.ToSlash(name)) {
			return fmt.Errorf("%s: this name cannot be passed to ssh: rename the file, without spaces or quotes", name)
		}

		f, err := os.Open(name)
		if err != nil {
			return errors.New(strings.TrimPrefix(err.Error(), "open "))
		}
		start := make([]byte, 2)
		n, _ := f.Read(start) // ssh reports a file that is empty or unreadable
		f.Close()

		if textfile.IsUTF16(start[:n]) || textfile.CheckEncoding(start[:n]) != nil {
			return fmt.Errorf("%s is UTF-16, which ssh cannot read: save it as UTF-8 with Unix line endings", name)
		}
	}
	return nil
}

// command returns the value for GIT_SSH_COMMAND, or "" if there is no key. With this value, ssh
// reads no configuration, never prompts, and accepts only known hosts. It ends a dead connection
// after 15 seconds. [parseSSHLog] needs its log level.
func (s SSH) command() string {
	if s.Key == "" {
		return ""
	}

	c := "ssh -F /dev/null -o BatchMode=yes -o StrictHostKeyChecking=yes -o IdentitiesOnly=yes -o LogLevel=DEBUG1" +
		" -o IdentityAgent=none -o ConnectTimeout=30 -o ServerAliveInterval=5 -o ServerAliveCountMax=2 -i " + s.Key
	if s.KnownHosts != "" {
		c += " -o GlobalKnownHostsFile=/dev/null -o UserKnownHostsFile=" + s.KnownHosts
	}
	return filepath.ToSlash(c) // git runs it in a Unix shell, also on Windows
}
