package doctor

import (
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/sumdb/own"
	"modmirror/sumdb/witness"
)

func TestOwnSumDB(t *testing.T) {
	dir := t.TempDir()
	key := must(own.CreateKey("sum.example.com", filepath.Join(dir, "key"), ""))
	open := must(own.CreateKey("sum2.example.com", filepath.Join(dir, "open"), ""))
	if err := os.Chmod(open.File, 0o644); err != nil {
		t.Fatal(err)
	}
	witnessAt := func(url string) Config {
		return Config{Node: config.Node{OwnSumDB: keyIn(key.File)}, Witnesses: []witness.Spec{{Key: "w+1+2", URL: url + "/hunter2"}}}
	}
	for _, tt := range []struct {
		config       Config
		want, counts string
	}{
		{Config{Node: config.Node{OwnSumDB: keyIn(key.File)}}, "GOSUMDB=" + key.Verifier, "0 failures, 0 warnings"},
		{Config{Node: config.Node{OwnSumDB: keyIn(key.File), DataDir: dir}}, "is in the data directory", "0 failures, 1 warning"},
		{Config{Node: config.Node{OwnSumDB: keyIn(open.File)}}, "open to all users", "0 failures, 1 warning"},
		{Config{Node: config.Node{OwnSumDB: keyIn(key.File)}, User: must(user.Current()).Username}, "ReadWritePaths", "0 failures, 1 warning"},
		{Config{Node: config.Node{OwnSumDB: keyIn(key.File), Bucket: config.Bucket{OwnSumDB: true}}, User: must(user.Current()).Username}, "GOSUMDB=", "0 failures, 0 warnings"},
		{Config{Node: config.Node{OwnSumDB: keyIn(key.File)}, Running: &runfile.Node{Server: serve(t, answer(401, ""))}}, "cannot check whether", "0 failures, 1 warning"},
		{Config{Node: config.Node{OwnSumDB: keyIn(dir)}}, "not a regular file", "1 failure, 0 warnings"},
		{witnessAt(serve(t, answer(405, ""))), "witness w is reachable", "0 failures, 0 warnings"},
		{witnessAt(serve(t, answer(503, ""))), "status 503", "0 failures, 1 warning"},
		{witnessAt(strings.Replace(serve(t, answer(405, "")), "http", "https", 1)), "witness w: ", "0 failures, 1 warning"},
	} {
		e := &checker{Config: tt.config}
		e.Timeout = time.Minute
		e.checkOwnSumDB(t.Context())
		var b strings.Builder
		err := e.report.Print(&b)
		if out := b.String(); err != nil || !strings.Contains(out, tt.want) || !strings.Contains(out, tt.counts) || strings.Contains(out, "hunter2") || strings.Contains(out, "PRIVATE") {
			t.Errorf("%v; want %q, %q and no secret in\n%s", err, tt.want, tt.counts, out)
		}
	}
}

func keyIn(file string) config.OwnSumDB { return config.OwnSumDB{KeyFiles: []string{file}} }
