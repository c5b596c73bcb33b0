package own

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/retry"
)

// headWait is how long a client waits for a signed tree head or a tile that this node expects to
// have soon. It is longer than a Raft election takes.
const headWait = 15 * time.Second

// cutOffPoll is how often a waiting request checks whether this node can still receive Raft
// entries; see [Config.CutOff].
const cutOffPoll = 250 * time.Millisecond

// Has reports whether a database with this name exists, or is about to be created from one of this
// node's keys. If the catalog cannot be read, it returns true for any name but a public database's,
// so that clients get the error instead of a 404.
func (db *DB) Has(ctx context.Context, name string) bool {
	if slices.Contains(db.config.Public, name) {
		return false
	}
	all, err := db.names(ctx)
	return err != nil || all.find(name) != nil || db.signer(name) != nil
}

// GOSUMDB returns the GOSUMDB setting that new clients should use. It is empty if no database is
// active, or if the catalog cannot be read.
func (db *DB) GOSUMDB(ctx context.Context) string {
	if all, err := db.names(ctx); err == nil && all.current() != nil {
		return all.current().Key
	}
	return ""
}

func (db *DB) signer(name string) *signer {
	for _, s := range db.signers() {
		if s.key.Name == name {
			return s
		}
	}
	return nil
}

// Head returns the newest committed tree head of the named database. The caller must not modify it.
func (db *DB) Head(ctx context.Context, name string) (*artifact.OwnName, error) {
	return db.awaitHead(ctx, name, 0)
}

// awaitHead waits until the named database has a signed tree head with at least size records, and
// returns it.
func (db *DB) awaitHead(ctx context.Context, name string, size int64) (*artifact.OwnName, error) {
	if n, err := db.headNow(ctx, name, size); n != nil || err != nil {
		return n, err
	}

	defer trace.Begin(ctx, trace.SumDB).End()
	start := time.Now()
	timeout := time.After(headWait)
	for {
		applied := db.config.Node.Wake()
		if n, err := db.headNow(ctx, name, size); n != nil || err != nil {
			return n, err
		}
		if err := db.config.CutOff(); err != nil {
			return nil, fmt.Errorf("checksum database %s gets no new signed head: %w", name, err)
		}

		select {
		case <-applied:
		case <-time.After(cutOffPoll):
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-timeout:
			err := fmt.Errorf("checksum database %s gets no new signed head: it needs a quorum, its key, and its witnesses or bucket; see modmirror status: %w",
				name, artifact.ErrUnavailable)
			return nil, retry.MarkSince(err, db.awaitedSince(ctx, name, start))
		}
	}
}

// headWaitStart records how long clients have been waiting for a database's next signed head. The
// size field identifies the head that was current when they began waiting.
type headWaitStart struct {
	name  string
	size  int64
	since time.Time
}

// awaitedSince returns the time at which clients began waiting for the database's next signed tree
// head. The start argument is when the caller itself began waiting.
func (db *DB) awaitedSince(ctx context.Context, name string, start time.Time) time.Time {
	current := headWaitStart{name: name, since: start}
	if head, _ := db.headNow(ctx, name, 0); head != nil {
		current.size = head.Tree.N
	}

	if last := db.waitStart.Load(); last != nil && last.name == current.name && last.size == current.size {
		return last.since
	}
	db.waitStart.Store(&current)
	return start
}

// headNow is like awaitHead, but does not wait. It returns nil, nil if a large enough head may
// still be signed, and an error if signing has stopped.
func (db *DB) headNow(ctx context.Context, name string, size int64) (*artifact.OwnName, error) {
	all, err := db.names(ctx)
	if err != nil {
		return nil, err
	}
	if n := all.find(name); n != nil && n.Tree.N >= size {
		return n, nil
	}
	return nil, all.checkActive(name)
}

// checkActive returns an error if signing has stopped for the named database.
func (db *DB) checkActive(ctx context.Context, name string) error {
	all, err := db.names(ctx)
	if err != nil {
		return err
	}
	return all.checkActive(name)
}

// record is a formatted log record: the part of a lookup response that precedes the tree head.
type record struct {
	id      int64
	module  module.Version
	private bool
	legacy  bool
	text    []byte
}

func (r record) withHead(head *artifact.OwnName) []byte { return slices.Concat(r.text, head.Note) }

// Lookup returns the /lookup response for a valid version. If the version is not in the log, Lookup
// calls prove, which must return its verified public record or commit it as a private one. If
// private is false, private versions are treated as absent from the log.
func (db *DB) Lookup(ctx context.Context, name string, m module.Version, private bool,
	prove func(context.Context) (artifact.Record, error)) ([]byte, error) {
	// If the catalog cannot be read, [DB.Has] accepts any database name. Fail before creating a
	// counter for a name that may not exist.
	if _, err := db.names(ctx); err != nil {
		return nil, err
	}
	db.lookupsOf(name).Add(1)

	if r, err := db.visibleRecord(ctx, m, private); err == nil {
		if n, _ := db.headNow(ctx, name, r.id+1); n != nil { // fast path: the record is already signed
			return db.response(ctx, n, r), nil
		}
	}

	defer trace.Begin(ctx, trace.SumDB).End()
	path := "lookup/" + m.String()
	answer, _, err := db.localOrForwarded(ctx, name, path, private, func(ctx context.Context) ([]byte, error) {
		return db.awaitLookup(ctx, name, m, private, prove)
	})
	return answer, err
}

// awaitLookup is the slow path of Lookup, used if this node lacks the record or a signed tree head
// that covers it.
func (db *DB) awaitLookup(ctx context.Context, name string, m module.Version, private bool,
	prove func(context.Context) (artifact.Record, error)) ([]byte, error) {
	if err := db.awaitTakeover(ctx, name); err != nil {
		return nil, err
	}

	r, err := db.visibleRecord(ctx, m, private)
	if errors.Is(err, fs.ErrNotExist) {
		if err := db.checkActive(ctx, name); err != nil {
			return nil, err
		}

		appendErr := db.append(ctx, m, prove)
		// Look again even if the append failed, because another node may have appended m.
		r, err = db.visibleRecord(ctx, m, private)
		if err != nil && appendErr != nil {
			return nil, appendErr
		}
		if errors.Is(err, fs.ErrNotExist) {
			err = fmt.Errorf("%s cannot be appended to %s on this node: %w", m, name, artifact.ErrUnavailable)
		}
	}
	if err != nil {
		return nil, err
	}

	return db.signedResponse(ctx, name, r)
}

// signedResponse waits for a signed tree head that covers the record, and returns the complete
// lookup response.
func (db *DB) signedResponse(ctx context.Context, name string, r record) ([]byte, error) {
	n, err := db.awaitHead(ctx, name, r.id+1)
	if err != nil {
		return nil, err
	}
	return db.response(ctx, n, r), nil
}

// response returns the lookup response for a record that the head covers. It prefers the
// replacement of a legacy record.
func (db *DB) response(ctx context.Context, head *artifact.OwnName, r record) []byte {
	if r.legacy {
		if response := db.replacementResponse(ctx, head, r); response != nil {
			return response
		}
	}
	return r.withHead(head)
}

// visibleRecord is like [DB.record], but treats a private version as absent from the log unless
// allowPrivate is set.
func (db *DB) visibleRecord(ctx context.Context, m module.Version, allowPrivate bool) (record, error) {
	r, err := db.record(ctx, m)
	if err == nil && r.private && !allowPrivate {
		return record{}, fs.ErrNotExist
	}
	return r, err
}

// record returns the first record of m, whether public or private, from the cache or the log.
func (db *DB) record(ctx context.Context, m module.Version) (record, error) {
	return cachedRecord(ctx, db.records, m, db.config.Catalog.Find)
}

// cachedRecord returns the record of m from the cache, or else from find.
func cachedRecord(ctx context.Context, cache lru.Cache[module.Version, record], m module.Version,
	find func(context.Context, module.Version) (artifact.Logged, error)) (record, error) {
	r, ok := cache.Get(m)
	if !ok {
		l, err := find(ctx, m)
		if err != nil {
			return r, err
		}
		r = record{id: l.ID, module: l.Module, private: l.IsPrivate(), legacy: l.IsLegacy()}
		if r.text, err = tlog.FormatRecord(l.ID, l.Text()); err != nil {
			return r, err
		}
		cache.Put(l.Module, r, int64(cap(r.text)+len(m.Path)+len(m.Version)), 0)
	}
	return r, nil
}

// Append adds the verified record of a public version to the log, if a database is active. A later
// lookup of the version then waits for no commit, or only for that of the signed head.
func (db *DB) Append(ctx context.Context, m module.Version, r artifact.Record) error {
	if db.GOSUMDB(ctx) == "" {
		return nil
	}
	if _, err := db.record(ctx, m); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return db.append(ctx, m, func(context.Context) (artifact.Record, error) { return r, nil })
}

// append adds m to the log. A private version is added as a side effect of the prove callback, so
// only public versions are appended here.
func (db *DB) append(ctx context.Context, m module.Version,
	prove func(context.Context) (artifact.Record, error)) error {
	if err := db.Resuming(ctx); err != nil {
		return err
	}

	r, err := prove(ctx)
	if err != nil || r.IsOwn() {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()
	if r, err = db.config.Commit(ctx, r); err != nil {
		return artifact.NotAbsent(err)
	}

	man, err := artifact.NewManifest(m, r)
	if err != nil {
		return err
	}
	return db.config.Catalog.Append(ctx, man)
}
