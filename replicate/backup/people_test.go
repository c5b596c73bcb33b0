package backup

import (
	"path/filepath"
	"testing"

	"modmirror/replicate"
	"modmirror/replicate/catalog/catalogtest"
)

// Every kind of backup keeps personal tokens, sessions, revoked people and requests for waivers.
func TestBackupKeepsPeople(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		var people catalogtest.People
		withNode(t, v.s.dir, func(n *replicate.Node) { people = catalogtest.AddPeople(t, n.Tokens, n.Policies) })
		v.ship()
		sources := []RestoreOptions{v.options()}
		for _, to := range []string{t.TempDir(), filepath.Join(t.TempDir(), "b.tar")} {
			v.s.backup(to, func(c *replicate.Catalog) (*Source, error) { return FromStopped(t.Context(), v.s.dir, c) })
			sources = append(sources, v.s.restoreOptions(to, t.TempDir()))
		}
		for _, o := range sources {
			_, err := Restore(t.Context(), o)
			must(t, err)
			withNode(t, o.Dir, func(n *replicate.Node) { people.Check(t, n.Catalog, n.Tokens) })
		}
	})
}
