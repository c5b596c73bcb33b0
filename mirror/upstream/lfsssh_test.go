//go:build long

package upstream

import (
	"testing"

	"modmirror/mirror/base/credential"
	"modmirror/mirror/upstream/git"
)

func TestLFSFilesHaveTheirContentOverSSH(t *testing.T) {
	r := newLFSRig(t)
	ssh := r.ServeSSH()
	r.entry.URL, r.entry.Login = ssh.URL+"/{path}.git", credential.Files{}
	r.entry.SSH = git.SSH{Key: ssh.Key, KnownHosts: ssh.KnownHosts}

	r.wantFilesOfTheGoCommand()
}
