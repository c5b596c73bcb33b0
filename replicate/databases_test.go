package replicate

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
	"modmirror/replicate/replicatetest"
)

// A leader refuses a forwarded key, head or record of a checksum database that it was never
// started with.
func TestForwardedTrustIsRefused(t *testing.T) {
	t.Parallel()
	db, evil := replicatetest.NewDatabase(t, "sum.example.org"), replicatetest.NewDatabase(t, "evil.example")
	n := openNode(t, Config{Dir: t.TempDir(), Databases: []string{db.Key}})
	if err := n.SumDBs.TrustDatabase(t.Context(), db.Key); err != nil {
		t.Fatal(err)
	}
	forged := evil.AddModule("golang.org/x/text", "v0.99.0", "module golang.org/x/text // forged\n")
	p := evil.Publication(forged, 1)
	p.Manifest.Zip = artifact.Ref{}
	for _, c := range []catalog.Command{catalog.TrustCommand{Key: evil.Key}, catalog.HeadCommand{Database: evil.Name, Note: evil.Head(1)}, catalog.PublishCommand{Publication: p}} {
		cmd, err := catalog.AppendCommand(nil, c)
		if err != nil {
			t.Fatal(err)
		}
		b, err := n.Proposer.Accept(t.Context(), "peer", appendRequest(nil, forwardRequest{nil, cmd}))
		if err != nil {
			t.Fatal(err)
		}
		if a, err := parseResponse(b); err != nil || !errors.Is(a.Err, artifact.ErrVerification) {
			t.Errorf("%T of another node: %v, %v; want ErrVerification", c, a.Err, err)
		}
	}
	if _, err := n.Catalog.Manifest(t.Context(), forged.Version); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Manifest() = %v", err)
	}
}

// A misconfigured leader adds its database to every catalog. The other nodes report it, and serve
// none of its records until they are started with it.
func TestStrayDatabase(t *testing.T) {
	simulate(t, func(t *testing.T) {
		stray, told := replicatetest.NewDatabase(t, "stray.example.org"), make(chan string, 9)
		db := replicatetest.NewDatabase(t, "sum.example.org")
		own := [][]string{{db.Key, stray.Key}, {db.Key}}
		c := &cluster{t: t, net: newNetwork(t)}
		c.config = func(i int, conf *Config) {
			conf.Databases = own[i]
			if i == 1 {
				conf.OnForeignDatabase = func(name, _ string) { told <- name }
			}
		}
		first := c.open(c.add())
		for _, d := range []*replicatetest.Database{db, stray} {
			if err := first.SumDBs.TrustDatabase(t.Context(), d.Key); err != nil {
				t.Fatal(err)
			}
		}
		c.db = db
		good := c.publish("example.com/good", "v1.0.0")
		c.db = stray
		bad := c.publish("example.com/stray", "v1.0.0")
		c.join(c.add(), false)
		c.same()
		second := c.nodes[1]
		if name := <-told; name != stray.Name {
			t.Errorf("OnForeignDatabase(%s)", name)
		}
		if _, err := second.Catalog.Manifest(t.Context(), bad.Module); !errors.Is(err, catalog.ErrForeignDatabase) || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("Manifest() of a stray record: %v, want ErrForeignDatabase", err)
		}
		if vs, err := second.Catalog.Versions(t.Context(), bad.Module.Path); err != nil || len(vs) != 0 {
			t.Errorf("Versions() = %v, %v: a version is offered that is refused", vs, err)
		}
		if _, err := second.Catalog.TreeHead(t.Context(), stray.Name, 1<<40); !errors.Is(err, catalog.ErrForeignDatabase) {
			t.Errorf("TreeHead() = %v, want ErrForeignDatabase", err)
		}
		if err := second.Catalog.Proven(t.Context(), bad); !errors.Is(err, catalog.ErrForeignDatabase) {
			t.Errorf("Proven() = %v, want ErrForeignDatabase", err)
		}
		if got := changed(t, second); len(got) != 1 || got[0] != good.Module.Path {
			t.Errorf("blobs are wanted of %v, want %s only", got, good.Module.Path)
		}
		if got, err := second.Catalog.Manifest(t.Context(), good.Module); err != nil || !sameParts(got, good) {
			t.Errorf("Manifest() = %+v, %v", got, err)
		}

		own[1] = own[0]
		c.close(1)
		c.open(1)
		own[1] = []string{db.Key} // the node was started with the other database earlier
		c.close(1)
		if got, err := c.open(1).Catalog.Manifest(t.Context(), bad.Module); err != nil || !sameParts(got, bad) {
			t.Errorf("after it was started with the database: %+v, %v", got, err)
		}
	})
}

func changed(t *testing.T, n *Node) (paths []string) {
	for change, err := range n.Catalog.Changes(t.Context(), 0) {
		if err != nil {
			t.Fatal(err)
		}
		paths = append(paths, change.Manifest.Module.Path)
	}
	return paths
}

// An upgraded or restored data directory accepts the databases in its catalog. A new leader
// refuses an unknown database with an error that allows a retry.
func TestDatabasesOfBefore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := openNode(t, Config{Dir: dir})
	db := trusting(t, n)
	n.Close()
	other := replicatetest.NewDatabase(t, "other.example.org")
	for range 2 {
		n = openNode(t, Config{Dir: dir, Databases: []string{other.Key}})
		if key, err := n.Catalog.DatabaseKey(t.Context(), db.Name); key != db.Key || err != nil {
			t.Errorf("DatabaseKey() = %q, %v", key, err)
		}
		n.Close()
	}
	n = openNode(t, Config{Dir: dir, Databases: []string{other.Key}})
	err := n.SumDBs.TrustDatabase(t.Context(), replicatetest.NewDatabase(t, "third.example.org").Key)
	if !errors.Is(err, artifact.ErrVerification) || !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("TrustDatabase() = %v, want ErrVerification and ErrUnavailable", err)
	}
	renewed := replicatetest.NewDatabase(t, db.Name)
	if err := n.SumDBs.TrustDatabase(t.Context(), renewed.Key); !errors.Is(err, artifact.ErrVerification) || errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("TrustDatabase() with another key = %v, want ErrVerification for good", err)
	}
	n.Close()
	if err := os.WriteFile(filepath.Join(dir, databasesName), []byte(`{"format":2}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), Config{Dir: dir, Databases: []string{db.Key}}); !errors.Is(err, catalog.ErrNewer) {
		t.Errorf("with the file of a later version: %v", err)
	}
}
