package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/units"
	"modmirror/sumdb/own"
	"modmirror/sumdb/witness"
)

// checkOwnSumDB checks the mirror's own checksum database: its signing keys, its witnesses, and the
// state of each database name that it signs under.
func (c *checker) checkOwnSumDB(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()

	keys, err := own.ReadKeys(c.Node.OwnSumDB.KeyFiles)
	if err != nil {
		c.add(Fail, "own-sumdb", "correct --own-sumdb-key-file; run doctor as root or as the node's user", "%v", err)
	}
	for _, key := range keys {
		c.checkSigningKey(key)
	}

	if len(c.Node.OwnSumDB.KeyFiles) > 0 { // only a signing node contacts witnesses
		for _, w := range c.Witnesses {
			wg.Go(func() { c.checkWitness(ctx, w) })
		}
	}
	if c.Running != nil {
		c.checkDatabaseNames(ctx)
	}
}

func (c *checker) checkSigningKey(key *own.Key) {
	c.ok("own-sumdb", "%s has the key for GOSUMDB=%s", key.File, key.Verifier)
	for _, public := range c.Databases {
		if public.Name == key.Name {
			c.add(Fail, "own-sumdb", "remove it from --sumdb", "%s is also listed as a public database", key.Name)
		}
	}

	const worldReadWrite = 0o006
	if info, err := os.Stat(key.File); err == nil && info.Mode()&worldReadWrite != 0 && runtime.GOOS != "windows" {
		c.add(Warn, "own-sumdb", "set its mode to 600", "%s is open to all users", key.File)
	}

	if key.Cluster == "" && !c.mayWrite(key.File) {
		c.add(Warn, "own-sumdb", `if the key is unused, add the line "cluster ID" with the id from modmirror status`,
			"%s names no cluster, and the node cannot write it", key.File)
	}

	// Witnesses and the bucket detect a rollback of the data directory, wherever the key is stored.
	if len(c.Witnesses) == 0 && !c.Node.Bucket.OwnSumDB {
		c.checkKeyDir(key)
	}
}

// checkKeyDir checks that the node can detect a rollback of its data directory. To do so, the node
// records the last tree head that it signed in a file next to the key. The key's directory must
// therefore be writable, and lie outside the data directory.
func (c *checker) checkKeyDir(key *own.Key) {
	dir := filepath.Dir(key.File)
	const advice = "move the key to a directory outside --data-dir that the node can write, or add witnesses or --own-sumdb-bucket; see docs/checksum-database.md"
	switch {
	case isBelow(dir, c.Node.DataDir):
		c.add(Warn, "own-sumdb", advice,
			"%s is in the data directory, so a copy or rollback of that could fork the database", key.File)
	case !c.mayWrite(dir):
		c.add(Warn, "own-sumdb", advice,
			"the node cannot record its last head in %s, so a rollback of the data directory could fork the database",
			dir)
	case c.User != "" && !isBelow(dir, unitKeyDir):
		if heads, _ := fs.Glob(os.DirFS(dir), "*.head"); len(heads) == 0 {
			c.add(Warn, "own-sumdb", "move the key to "+unitKeyDir+", or add its directory to ReadWritePaths of the unit",
				"the service has recorded no head in %s, which systemd may make read-only for it", dir)
		}
	}
}

// unitKeyDir is the directory for signing keys. The systemd unit makes it writable for the node.
const unitKeyDir = "/etc/modmirror/sumdb"

// isBelow reports whether dir is the directory top or one of its descendants.
func isBelow(dir, top string) bool {
	resolve := func(path string) string {
		path, _ = filepath.Abs(path)
		target, _ := filepath.EvalSymlinks(path) // the data directory may not exist yet
		return cmp.Or(target, path)
	}
	rel, err := filepath.Rel(resolve(top), resolve(dir))
	return err == nil && filepath.IsLocal(rel)
}

// checkWitness checks that a witness, a server that cosigns the mirror's tree heads, is reachable.
// It submits no checkpoint, because that would change the witness's state.
func (c *checker) checkWitness(ctx context.Context, w witness.Spec) {
	const advice = "check its URL in --own-sumdb-witness, and HTTPS_PROXY; new versions need a majority of the witnesses"
	name, _, _ := strings.Cut(w.Key, "+")
	client := http.Client{
		Transport:     egress.Checked(c.Network.Transport),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}

	var resp *http.Response
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, w.URL+"/add-checkpoint", nil)
	if err == nil {
		resp, err = client.Do(req)
	}
	if urlErr, ok := errors.AsType[*url.Error](err); ok { // the URL may contain a secret
		err = urlErr.Err
	}
	if err != nil {
		c.add(Warn, "own-sumdb", advice, "witness %s: %v", name, err)
		return
	}
	defer resp.Body.Close()

	if resp.StatusCode >= 500 || resp.StatusCode/100 == 3 {
		c.add(Warn, "own-sumdb", advice, "witness %s returns status %d", name, resp.StatusCode)
		return
	}
	c.ok("own-sumdb", "witness %s is reachable", name)
}

// checkDatabaseNames asks the running node for the state of each name, such as sum.example.com,
// under which the mirror signs its own checksum database.
func (c *checker) checkDatabaseNames(ctx context.Context) {
	var st api.Status
	data, err := client.ServerOf(*c.Running).Get(ctx, "/status")
	if err != nil && len(c.Node.OwnSumDB.KeyFiles) > 0 {
		c.add(Warn, "own-sumdb", "run modmirror status, with a token if the node needs a login",
			"cannot check whether the names are active and signed: %v", err)
	}
	if err != nil || json.Unmarshal(data, &st) != nil || st.OwnSumDB == nil {
		return
	}

	for _, n := range st.OwnSumDB.Names {
		if problems := n.Warnings(); len(problems) > 0 {
			c.add(Fail, "own-sumdb", "see docs/checksum-database.md", "%s: %s", n.Name, problems[0])
		} else {
			c.ok("own-sumdb", "%s is %s, with %s", n.Name, n.State, units.Count(int(n.Signed), "signed record"))
		}
	}
}
