//go:build wan

package failover

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
)

// buildLimit is the time after which a build counts as hanging.
const buildLimit = 3 * time.Minute

// build is one "go get" with empty caches, of a version that the mirror has never seen. It
// downloads and verifies, and compiles nothing.
type build struct {
	want        module.Version
	query       string // the version, or "latest"
	publicSumDB bool   // whether GOSUMDB is the public database, and not the cluster's
	through     entrance
	start       time.Duration // counted from the beginning of the failure; may be negative

	// The result.
	took    time.Duration
	err     error
	output  string
	isOlder bool // the build passed with an older version
}

func (b *build) String() string {
	return fmt.Sprintf("go get %s@%s through %s (began at %.1f s, took %.1f s, public GOSUMDB: %t)",
		b.want.Path, b.query, b.through.name, b.start.Seconds(), b.took.Seconds(), b.publicSumDB)
}

// publish adds the version that build number i of a round needs. Every third module is private.
// Every fourth is new, and the mirror has an older version of the others from the previous round.
// The zip of a public module grows by about padding bytes.
func (s *site) publish(round, i, padding int) module.Version {
	name, version := fmt.Sprint("m", i), fmt.Sprintf("v1.%d.0", round)
	if i%4 == 3 {
		name += fmt.Sprint("r", round)
	}
	if i%3 == 0 {
		return harness.AddTag(s.git, "team/"+name, version)
	}

	data := make([]byte, padding)
	rand.Read(data)
	s.DB.Grow(20) // so that there are new tiles
	return s.Add(fmt.Sprintf(`example.com/%s@%s
-- go.mod --
module example.com/%[1]s
go 1.21
require example.com/stored v1.0.0
-- a.go --
package a
import _ "example.com/stored"
-- data.txt --
%[3]s
`, name, version, base64.StdEncoding.EncodeToString(data)))
}

// runBuild runs a build, and sets its result.
func (s *site) runBuild(ctx context.Context, b *build) {
	begin := time.Now()
	b.isOlder, b.err = s.goGet(ctx, b)
	b.took = time.Since(begin)
}

// goGet runs the go command of a build, and reports whether it chose another version than b.want.
func (s *site) goGet(ctx context.Context, b *build) (isOlder bool, err error) {
	dir, err := os.MkdirTemp(s.Dir, "client-")
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	goMod := filepath.Join(dir, "go.mod")
	if err := os.WriteFile(goMod, []byte("module app\n\ngo 1.21\n"), 0o600); err != nil {
		return false, err
	}

	sumDB := []string{"GOSUMDB=" + cmp.Or(b.through.sumDB, s.Key.Verifier)}
	if b.publicSumDB {
		sumDB = []string{"GOSUMDB=" + s.DB.Key(), "GONOSUMDB=" + harness.GitHost}
	}

	ctx, cancel := context.WithTimeout(ctx, buildLimit)
	defer cancel()
	cmd := b.through.clients.Command(ctx, "go", "get", "-x", b.want.Path+"@"+b.query)
	cmd.Dir = dir
	cmd.Env = slices.Concat(s.Env(), s.Client, sumDB, []string{noProxy,
		"GOPROXY=https://ci:" + cmp.Or(b.through.token, s.clientToken) + "@" + b.through.addr,
		"GOPATH=" + filepath.Join(dir, "_gopath"),
		"GOFLAGS=-modcacherw", "GOENV=off", "GOTOOLCHAIN=local", "CGO_ENABLED=0"})

	out, err := cmd.CombinedOutput()
	b.output = responsesIn(string(out))
	if err != nil {
		return false, err
	}
	required, err := os.ReadFile(goMod)
	return !strings.Contains(string(required), b.want.Path+" "+b.want.Version), err
}

// responsesIn shortens the output of "go get -x" by the lines that only announce a request.
func responsesIn(output string) string {
	isRequest := func(line string) bool { return strings.HasPrefix(line, "# get ") && !strings.Contains(line, ": ") }
	return strings.Join(slices.DeleteFunc(strings.Split(output, "\n"), isRequest), "\n")
}
