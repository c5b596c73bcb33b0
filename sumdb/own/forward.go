package own

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/sumdb"
)

// This node can fall behind the others, for example because its disk is full. A client that has
// used another node may then request records or tiles that this node does not have yet. Such
// requests are forwarded to a node that is ahead. The response is neither verified nor cached here,
// because the client verifies it against the signed head.

// forwardAfter is how long a request for a record or tile waits for this node's copy of the own log
// before it is also forwarded to another node.
const forwardAfter = time.Second

// AnswerForwarded handles a request that another node has made through [Config.Forward]. It uses
// only the local log.
func (db *DB) AnswerForwarded(ctx context.Context, name, path string, private bool) ([]byte, error) {
	lookup, ok := strings.CutPrefix(path, "lookup/")
	if !ok {
		t, _, err := sumdb.ParseOwnTile(path)
		if err != nil {
			return nil, err
		}
		return db.readTile(ctx, t)
	}

	var m module.Version
	m.Path, m.Version, _ = strings.Cut(lookup, "@")
	// If the version is published but not in the log yet, wait: the leader appends it within
	// batchDelay.
	for {
		applied := db.config.Node.Wake()
		r, err := db.visibleRecord(ctx, m, private)
		if err == nil {
			return db.signedResponse(ctx, name, r)
		}
		if !errors.Is(err, fs.ErrNotExist) || !db.isBehind(ctx) {
			return nil, fmt.Errorf("this node has no such record: %w", artifact.ErrUnavailable)
		}

		task.Await(ctx, applied)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
}

// localOrForwarded calls the local function and returns its result. If that fails because of a
// fault on this node, or takes longer than forwardAfter, it returns another node's response
// instead.
func (db *DB) localOrForwarded(ctx context.Context, name, path string, private bool,
	local func(context.Context) ([]byte, error)) (data []byte, forwarded bool, err error) {
	raceCtx, stop := context.WithCancel(ctx)
	defer stop()

	peerResponse := make(chan []byte, 1)
	askPeer := func() {
		b, err := db.config.Forward(raceCtx, name, path, private)
		if err != nil {
			close(peerResponse)
			return
		}
		peerResponse <- b
		stop()
	}

	timer := time.AfterFunc(forwardAfter, askPeer)
	data, err = local(raceCtx)
	peerAsked := !timer.Stop()
	if !errors.Is(err, artifact.ErrUnavailable) && !errors.Is(err, context.Canceled) {
		return data, false, err
	}

	if !peerAsked {
		askPeer()
	}
	if b, ok := <-peerResponse; ok {
		return b, true, nil
	}
	return nil, false, err
}
