package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web"
	"modmirror/replicate"
	"modmirror/sumdb"
)

// forkEvidence saves the evidence of forks in files that the operator can share with others. A fork
// means that a checksum database has signed two conflicting histories.
type forkEvidence struct {
	dataDir  string
	log      *slog.Logger
	activity *web.Activity

	mu    sync.Mutex
	files map[string][]string // file paths by database name; guarded by mu
}

// save writes the evidence of a fork to a file and, the first time, raises an alarm. It is called
// for every fork that is committed to the catalog.
func (e *forkEvidence) save(f artifact.Fork) {
	path, isNew, err := sumdb.WriteEvidence(e.dataDir, f)
	if err != nil {
		e.log.Error("the evidence of a fork is in the catalog, but not in a file",
			"database", f.Database, "err", err, "evidence", f.String())
		return
	}
	if isNew {
		e.log.Error("a checksum database has signed two histories; the evidence is in a file, for the operator and the users of that database",
			"database", f.Database, "file", path)
		e.activity.Alarm("%s has signed two histories", f.Database)
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	e.files[f.Database] = append(e.files[f.Database], path)
}

func (e *forkEvidence) filesOf(database string) []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return append([]string{}, e.files[database]...)
}

// AckFork acknowledges a fork and returns the evidence of it.
func AckFork(ctx context.Context, n *replicate.Node, database string) (evidence []byte, err error) {
	f, err := n.Catalog.Fork(ctx, database)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("no fork of %s is waiting to be acknowledged", database)
	}
	if err != nil {
		return nil, err
	}
	return []byte(f.String()), n.SumDBs.AckFork(ctx, database)
}
