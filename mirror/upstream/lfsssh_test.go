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

func TestLFSUsesHTTPSIfTheSSHHostCannotAuthenticate(t *testing.T) {
	r := newLFSRig(t)
	r.LFS.NoSSH = true
	login, ssh := r.entry.Login, r.ServeSSH()
	r.entry.URL, r.entry.Login = ssh.URL+"/{path}.git", credential.Files{}
	r.entry.SSH = git.SSH{Key: ssh.Key, KnownHosts: ssh.KnownHosts}
	r.release(map[string]string{"a.bin": r.LFS.Add("weights")})

	if err := r.wantFailure(r.open(), "no LFS over ssh", "token-file"); pendingSum(err) != "" {
		t.Errorf("the version is recorded: %v", err)
	}

	r.entry.Login = login
	r.wantFiles(r.open(), lfsModule, map[string]string{"a.bin": "weights"})
}
