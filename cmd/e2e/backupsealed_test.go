//go:build long

package e2e

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"
)

// The commands encrypt a backup, and restore it with the private key, from a directory and from a tar.
func TestEncryptedBackup(t *testing.T) {
	t.Parallel()
	s, ms := stockedSite(t, rand.New(rand.NewPCG(15, 2)), 5)
	id, err := age.GenerateX25519Identity() //lint:ignore SA1019 operators have such keys
	if err != nil {
		t.Fatal(err)
	}
	key := filepath.Join(s.Dir, "key.txt")
	if err := os.WriteFile(key, []byte(id.String()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"sealed", "sealed.tar"} {
		to := filepath.Join(s.Dir, name)
		s.MustRun("backup", to, "--data-dir", s.Data, "--recipient", id.Recipient().String())
		s.MustRun("restore", "--check", to, "--sumdb", s.DB.Key(), "--identity", key)
		wantFailure(s, "--identity FILE", "restore", "--check", to, "--sumdb", s.DB.Key())
		dir := filepath.Join(s.Dir, name+"-restored")
		s.MustRun(restoreArgs(s, to, dir, "--identity", key)...)
		wantWorking(s, dir, ms)
	}
}
