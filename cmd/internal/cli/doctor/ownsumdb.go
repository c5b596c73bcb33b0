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
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
	"modmirror/sumdb/own"
	"modmirror/sumdb/witness"
)

// ownSumDB checks the keys, witnesses and names of the own checksum database.
func (e *exam) ownSumDB(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, e.Timeout)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	keys, err := own.ReadKeys(e.KeyFiles)
	if err != nil {
		e.add(Fail, "own-sumdb", "correct --own-sumdb-key-file; run doctor as root or as the node's user", "%v", err)
	}
	for _, key := range keys {
		e.signingKey(key)
	}
	if len(e.KeyFiles) > 0 { // only a signing node contacts witnesses
		for _, w := range e.Witnesses {
			wg.Go(func() { e.witness(ctx, w) })
		}
	}
	if e.Running != nil {
		e.ownNames(ctx)
	}
}

func (e *exam) signingKey(key *own.Key) {
	e.ok("own-sumdb", "%s has the key for GOSUMDB=%s", key.File, key.Verifier)
	for _, public := range e.Databases {
		if public.Name == key.Name {
			e.add(Fail, "own-sumdb", "remove it from --sumdb", "%s is also listed as a public database", key.Name)
		}
	}

	if info, err := os.Stat(key.File); err == nil && info.Mode()&0o006 != 0 && runtime.GOOS != "windows" {
		e.add(Warn, "own-sumdb", "set its mode to 600", "%s is open to all users", key.File)
	}

	dir := filepath.Dir(key.File)
	if key.Cluster == "" && !e.mayWrite(key.File) {
		e.add(Warn, "own-sumdb", `if the key is unused, add the line "cluster ID" with the id from modmirror status`, "%s names no cluster, and the node cannot write it", key.File)
	}

	const advice = "move the key to a directory outside --data-dir that the node can write, or add witnesses or --own-sumdb-bucket; see docs/own-sumdb.md"
	switch {
	case len(e.Witnesses) > 0, e.OwnSumDBBucket: // these detect a rollback too
	case isBelow(dir, e.DataDir):
		e.add(Warn, "own-sumdb", advice, "%s is in the data directory, so a copy or rollback of that could fork the database", key.File)
	case !e.mayWrite(dir):
		e.add(Warn, "own-sumdb", advice, "the node cannot note its last head in %s, so a rollback of the data directory could fork the database", dir)
	case e.User != "" && !isBelow(dir, unitKeyDir):
		if heads, _ := fs.Glob(os.DirFS(dir), "*.head"); len(heads) == 0 {
			e.add(Warn, "own-sumdb", "move the key to "+unitKeyDir+", or add its directory to ReadWritePaths of the unit", "the service has noted no head in %s, which systemd may make read-only for it", dir)
		}
	}
}

// unitKeyDir is the directory for keys that the systemd unit lets the node write.
const unitKeyDir = "/etc/modmirror/sumdb"

// isBelow reports whether dir is top or inside it.
func isBelow(dir, top string) bool {
	resolve := func(path string) string {
		path, _ = filepath.Abs(path)
		target, _ := filepath.EvalSymlinks(path) // the data directory may not exist yet
		return cmp.Or(target, path)
	}
	rel, err := filepath.Rel(resolve(top), resolve(dir))
	return err == nil && filepath.IsLocal(rel)
}

// witness checks only that a witness answers. Submitting a checkpoint would change its state.
func (e *exam) witness(ctx context.Context, w witness.Spec) {
	const advice = "check its URL in --own-sumdb-witness, and HTTPS_PROXY; new versions need most witnesses"
	name, _, _ := strings.Cut(w.Key, "+")
	client := http.Client{Transport: egress.Checked(e.Network.Transport), CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	var resp *http.Response
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, w.URL+"/add-checkpoint", nil)
	if err == nil {
		resp, err = client.Do(req)
	}
	if withURL, ok := errors.AsType[*url.Error](err); ok { // the URL may contain a secret
		err = withURL.Err
	}
	if err != nil {
		e.add(Warn, "own-sumdb", advice, "witness %s: %v", name, err)
		return
	}
	defer resp.Body.Close()

	if resp.StatusCode >= 500 || resp.StatusCode/100 == 3 {
		e.add(Warn, "own-sumdb", advice, "witness %s answers with status %d", name, resp.StatusCode)
		return
	}
	e.ok("own-sumdb", "witness %s is reachable", name)
}

func (e *exam) ownNames(ctx context.Context) {
	var st api.Status
	data, err := client.ServerOf(*e.Running).Get(ctx, "/status")
	if err != nil && len(e.KeyFiles) > 0 {
		e.add(Warn, "own-sumdb", "run modmirror status, with a token if the node needs a login", "cannot check whether the names are active and signed: %v", err)
	}
	if err != nil || json.Unmarshal(data, &st) != nil || st.OwnSumDB == nil {
		return
	}

	for _, n := range st.OwnSumDB.Names {
		if problems := n.Warnings(); len(problems) > 0 {
			e.add(Fail, "own-sumdb", "see docs/own-sumdb.md", "%s: %s", n.Name, problems[0])
		} else {
			e.ok("own-sumdb", "%s is %s, with %s", n.Name, n.State, artifact.Count(int(n.Signed), "signed record"))
		}
	}
}
