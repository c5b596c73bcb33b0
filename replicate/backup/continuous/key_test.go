package continuous

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate/catalog"
)

func (s *site) key() catalog.SigningKey {
	key, _, err := s.replica.Sites.SigningKey(s.t.Context())
	must(s.t, err)
	return key
}

// replaceKey makes a new key at the given time, and retires the old one.
func (s *site) replaceKey(at time.Time) catalog.SigningKey {
	signer, verifier, err := note.GenerateKey(nil, "modmirror")
	must(s.t, err)

	key, old := catalog.SigningKey{Signer: signer, Verifier: verifier}, s.key().Verifier
	commands := []catalog.Command{catalog.SigningKeyCommand{SigningKey: key, Replaces: old, Time: at, By: "root"}}
	if old != "" {
		commands = append(commands, catalog.RetireKeyCommand(old, at, "root"))
	}
	must(s.t, s.replica.Proposer.Repeat(s.t.Context(), commands))
	pass(promised)
	return key
}

func (s *site) wantKey(want catalog.SigningKey) {
	s.t.Helper()
	if got := s.key(); got != want {
		s.t.Errorf("the key is %s, want %s", got.Verifier, want.Verifier)
	}
}

// snapshotWithKey returns a running mirror with a key, and a copy of its data directory.
func snapshotWithKey(t *testing.T, b *buckettest.Memory) (s *site, snapshot string) {
	s = newSite(t, b)
	s.replaceKey(time.Now())
	s.close()

	snapshot = filepath.Join(t.TempDir(), "snapshot")
	must(t, os.CopyFS(snapshot, os.DirFS(s.dir)))
	s = openSite(t, b, s.dir)
	s.start()
	return s, snapshot
}

func TestNodeFromSnapshotTakesTheLaterKey(t *testing.T) {
	for name, clockError := range map[string]time.Duration{"right clock": 0, "clock behind": -time.Hour} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *buckettest.Memory) {
				old, snapshot := snapshotWithKey(t, b)
				stolen, later := old.key(), old.replaceKey(time.Now().Add(clockError))
				old.close()

				s := openSite(t, b, snapshot)
				s.start()
				pass(promised)
				s.wantKey(later)

				if got, err := s.replica.Sites.RetiredKeys(t.Context()); len(got) != 1 || got[0] != stolen.Verifier {
					t.Errorf("RetiredKeys() = %q, %v, want %s", got, err, stolen.Verifier)
				}
				if got := s.problems(); got == "" || strings.Contains(got, "signing key") {
					t.Errorf("problems = %q, want a second history without a newer key", got)
				}
			})
		})
	}
}

func TestKeyFromAnOutageOfTheBucketStays(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		old, snapshot := snapshotWithKey(t, b)
		leaked := old.addToken("leaked")
		old.replaceKey(time.Now())
		old.revoke(leaked)
		pass(promised)
		old.close()

		s := openSite(t, b, snapshot)
		newest := s.replaceKey(time.Now())
		s.start()
		pass(promised)
		s.wantKey(newest)
	})
}

// Production was down when a test restore took its bucket.
func TestProductionOnlyNamesTheKeyOfATest(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		production := newSite(t, b)
		ours := production.replaceKey(time.Now())
		production.crash()

		trial := restore(t, b, time.Time{})
		trial.start()
		theirs := trial.replaceKey(time.Now())
		pass(ClaimWait + promised)

		production.start()
		pass(promised)
		production.wantKey(ours)
		production.wantProblem("bucket-owner", "a newer signing key")

		// Nodes exchange and save these.
		facts := production.replica.Histories.Facts()
		sent, err := json.Marshal([]any{facts.Self, facts.Seen, production.replica.Histories.Verdict(), production.takeOver()})
		must(t, err)
		for _, key := range []catalog.SigningKey{ours, theirs} {
			secret := strings.SplitN(key.Signer, "+", 5)[4]
			if text := string(sent); !strings.Contains(text, key.Verifier) || strings.Contains(text, secret) {
				t.Errorf("got %s, want the verifier %s without its secret", text, key.Verifier)
			}
		}
		production.wantKey(ours)
	})
}
