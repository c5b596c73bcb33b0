package continuous

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/catalog"
)

// The download history is no part of the catalog, and has its own objects. Each is a stream of
// package ledger. A leader begins with all rows that it has, and then adds the changes:
//
//	ledger/000000000041-<cluster>-full.gz
//	ledger/000000000042-<cluster>-changes.gz
//
// It also writes an object if only the catalog has changed. So a history that is much older than the
// last segment was not continued, as after a rollback to a release without it.

const (
	ledgerPrefix = "ledger/"
	ledgerEvery  = 30 * time.Second
	// maxLedgerChanges limits the objects that a restore must read.
	maxLedgerChanges = 1000
	// maxLedgerLag is the time by which the last segment may follow a complete history.
	maxLedgerLag = 2 * ledgerEvery
)

// Ledger is the download history that a [Writer] backs up.
type Ledger struct {
	Copies *ledger.Copies // nil if the node keeps none; the writer then deletes the bucket's
	// Departed returns the removed nodes whose downloads may not have expired yet.
	Departed func(context.Context) ([]string, error)
}

type ledgerObject struct {
	bucket.Object
	number  int64
	cluster string
	isFull  bool
}

var ledgerName = regexp.MustCompile(`^ledger/(\d{12})-(\w+)-(full|changes)\.gz$`)

func (o ledgerObject) name() string {
	kind := "changes"
	if o.isFull {
		kind = "full"
	}
	return fmt.Sprintf("%s%012d-%s-%s.gz", ledgerPrefix, o.number, o.cluster, kind)
}

// listLedger returns the objects of the download history, the oldest first.
func listLedger(ctx context.Context, store bucket.Store) (all []ledgerObject, _ error) {
	for o, err := range store.List(ctx, ledgerPrefix, "") {
		if err != nil {
			return nil, err
		}
		if m := ledgerName.FindStringSubmatch(o.Name); m != nil {
			number, _ := strconv.ParseInt(m[1], 10, 64) // it has twelve digits
			all = append(all, ledgerObject{Object: o, number: number, cluster: m[2], isFull: m[3] == "full"})
		}
	}
	return all, nil
}

type readFunc func(context.Context, io.Reader) (ledger.Coverage, error)

// readLedger passes the objects to read. It returns the coverage of the last one, or none if it had
// to skip an object. err is set only for an outage.
func readLedger(ctx context.Context, store bucket.Store, all []ledgerObject,
	read readFunc) (c ledger.Coverage, damage, err error) {
	for i, o := range all {
		if !o.isFull && (i == 0 || o.number > all[i-1].number+1) {
			damage = fmt.Errorf("the object before %s is missing", o.Name)
		}

		body, _, err := store.Get(ctx, o.Name)
		if err == nil {
			c, err = read(ctx, body)
			_ = body.Close() // only read
		}

		isOutage := errors.Is(err, artifact.ErrUnavailable) && !IsUnreadable(ctx, store, err)
		if isOutage || ctx.Err() != nil {
			return ledger.Coverage{}, nil, errors.Join(err, ctx.Err())
		}
		if err != nil {
			damage = fmt.Errorf("%s: %w", o.Name, err)
		}
	}

	if damage != nil {
		return ledger.Coverage{}, damage, nil
	}
	return c, nil, nil
}

// ReadLedger writes the download history in a bucket to w, as one stream. lastSegment is the time of
// the newest restore point. After damage, the stream has all rows that could be read. The error
// matches [fs.ErrNotExist] if the bucket has no history.
func ReadLedger(ctx context.Context, store bucket.Store, lastSegment time.Time, w io.Writer) error {
	all, err := listLedger(ctx, store)
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return fs.ErrNotExist
	}

	out := ledger.NewStreamWriter(w)
	c, damage, err := readLedger(ctx, store, all, out.Append)
	if lastSegment.Sub(c.Newest()) > maxLedgerLag {
		c.ReopenCluster(all[len(all)-1].cluster)
	}
	return errors.Join(damage, err, out.End(c))
}

// ledgerUploader backs up the download history during one leadership.
type ledgerUploader struct {
	w *Writer

	isStarted bool
	first     int64 // the number of this leader's first object
	lastFull  int64 // 0 until this leader has written all rows
	next      int64
	sent      ledger.Sent
	index     uint64 // the last Raft entry at the time of sent

	hasObsolete bool      // objects before lastFull may exist
	oldestKept  time.Time // set while deleteObsolete spares objects of earlier leaders
}

func (u *ledgerUploader) round(ctx context.Context) (time.Duration, error) {
	c := u.w.config
	if !u.isStarted || u.w.hasRivalLedger.Load() {
		*u = ledgerUploader{w: u.w}
		if err := u.start(ctx); err != nil {
			return ledgerEvery, err
		}
		u.isStarted = true
		u.w.hasRivalLedger.Store(false)
	}
	copies := c.Ledger.Copies
	if copies == nil {
		return ledgerEvery, nil
	}

	index, err := c.Replica.Catalog.Applied(ctx)
	if err != nil {
		return ledgerEvery, err
	}
	members, err := u.members(ctx)
	if err != nil {
		return ledgerEvery, err
	}

	isFull := u.lastFull == 0 || u.next-u.lastFull > maxLedgerChanges || copies.HasExpired(u.sent)
	if isFull || index != u.index || copies.HasChanged(u.sent) {
		if err := u.upload(ctx, isFull || u.hasLostFull(ctx), members); err != nil {
			return ledgerEvery, err
		}
		u.index = index
	}
	return ledgerEvery, u.deleteObsolete(ctx, members)
}

// hasLostFull reports whether the object with all rows is gone, which a lifecycle rule takes first.
func (u *ledgerUploader) hasLostFull(ctx context.Context) bool {
	full := ledgerObject{number: u.lastFull, cluster: u.w.config.Replica.Cluster(), isFull: true}
	_, err := u.w.config.Bucket.Stat(ctx, full.name())
	return needsRewrite(err)
}

// start finds the next number. It takes over the rows of other histories, because this one may come
// from an older backup or a disk snapshot, and is going to delete their objects.
func (u *ledgerUploader) start(ctx context.Context) error {
	c := u.w.config
	all, err := listLedger(ctx, c.Bucket)
	if err != nil {
		return err
	}
	if c.Ledger.Copies == nil {
		return u.delete(ctx, all)
	}

	u.first, u.next = 1, 1
	if len(all) == 0 {
		return nil
	}
	last := all[len(all)-1]
	u.first, u.next = last.number+1, last.number+1
	hasOurID := last.cluster == c.Replica.Cluster()
	if hasOurID && !u.w.hasRivalLedger.Load() {
		return nil
	}

	own := c.Ledger.Copies.Own
	coverage, damage, err := readLedger(ctx, c.Bucket, all, own.ImportStream)
	if err != nil {
		return err
	}
	if damage != nil {
		c.Log.Warn("some download history in the bucket cannot be read", "err", damage)
	}
	if hasOurID {
		return own.Cover(ctx) // the rows are those of today's members, and not of former ones
	}
	coverage.ReopenCluster(last.cluster)
	return own.CoverAll(ctx, coverage)
}

func (u *ledgerUploader) members(ctx context.Context) (ids []string, _ error) {
	err := u.w.config.Replica.Catalog.Read(ctx, func(tx catalog.Tx) error {
		members, _ := tx.Members()
		for _, m := range members.Servers {
			ids = append(ids, string(m.ID))
		}
		return nil
	})
	return ids, err
}

// upload writes the next object. It goes through a file, because the bucket needs its size first.
func (u *ledgerUploader) upload(ctx context.Context, isFull bool, members []string) error {
	c := u.w.config
	o := ledgerObject{number: u.next, cluster: c.Replica.Cluster(), isFull: isFull}
	departed, err := c.Ledger.Departed(ctx)
	if err != nil {
		return err
	}

	f, err := os.CreateTemp(filepath.Join(c.Blobs.Dir(), "tmp"), "ledger-")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	defer f.Close()

	since := u.sent
	if isFull {
		since = ledger.Sent{}
	}
	sum := sha256.New()
	out := ledger.NewStreamWriter(io.MultiWriter(f, sum))
	sent, err := c.Ledger.Copies.WriteRows(ctx, out, since)
	if err != nil {
		return err
	}
	sent.Coverage.FormerClusters[o.cluster] = slices.Concat(members, departed)
	if err := out.End(sent.Coverage); err != nil {
		return err
	}

	size, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	ref := artifact.Ref{Digest: artifact.Digest(sum.Sum(nil)), Size: size}
	if err := upload(ctx, c.Bucket, o.name(), ref, io.NewSectionReader(f, 0, size)); err != nil {
		return err
	}

	u.sent, u.next = sent, o.number+1
	if isFull {
		u.lastFull, u.hasObsolete = o.number, true
	}
	return nil
}

// deleteObsolete deletes the objects before the last full one. While this leader lacks rows of a
// member, those of earlier leaders stay until they expire.
func (u *ledgerUploader) deleteObsolete(ctx context.Context, members []string) error {
	copies := u.w.config.Ledger.Copies
	lacksRows := slices.ContainsFunc(members, func(id string) bool { return !u.sent.Coverage.IsComplete(id) })
	canDeleteKept := !u.oldestKept.IsZero() && (!lacksRows || copies.IsExpired(u.oldestKept))
	if !u.hasObsolete && !canDeleteKept {
		return nil
	}

	all, err := listLedger(ctx, u.w.config.Bucket)
	if err != nil {
		return err
	}
	var obsolete []ledgerObject
	var oldestKept time.Time
	for _, o := range all {
		switch {
		case o.number >= u.lastFull:
		case o.number >= u.first || !lacksRows || copies.IsExpired(o.Written):
			obsolete = append(obsolete, o)
		case oldestKept.IsZero():
			oldestKept = o.Written
		}
	}

	if err := u.delete(ctx, obsolete); err != nil {
		return err
	}
	u.hasObsolete, u.oldestKept = false, oldestKept
	return nil
}

// delete begins with the newest object, so that an interruption leaves no gap that looks like damage.
func (u *ledgerUploader) delete(ctx context.Context, objects []ledgerObject) error {
	for _, o := range slices.Backward(objects) {
		if err := u.w.config.Bucket.Delete(ctx, o.Name); err != nil {
			return err
		}
	}
	return nil
}
