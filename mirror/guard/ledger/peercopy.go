package ledger

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
)

// A node keeps the streams of each peer in a file, copies/ID.gz. It appends the changes as they
// arrive, and parses the rows only if the peer is unreachable or has left the cluster.
//
// A file cannot tell whether its node has served further clients. So when a peer stops responding
// while its copy is up to date, the node notes that in copies/ID.json; see [Copied.IsFinal].

const (
	copySuffix  = ".gz"
	finalSuffix = ".json"

	// maxCopyLag is how long a peer may outlive the last update of its copy, if that is to be final.
	maxCopyLag = time.Minute
	// copySlack is the number of bytes by which a small file may grow before it is fetched anew.
	copySlack = 1 << 20
)

// Copy is the copy of one other node's ledger.
type Copy struct {
	ID string

	own  *Ledger
	busy task.Semaphore // lock; held while the file changes

	mu      sync.Mutex // guards the fields below
	file    copyFile
	since   Position  // where the file ends; zero if this process has not written it
	state   Copied    // zero if this process has not written the file, and it is not final
	heard   time.Time // when the node last responded
	standIn *standIn  // nil unless a query has needed the rows
}

type copyFile struct {
	generation int      // counts the replacements
	size       int64    // further bytes belong to an unfinished update
	firstSize  int64    // the size when the peer last sent all rows
	oldest     uint32   // the oldest last request among the rows; 0 if unknown
	coverage   Coverage // that of the last stream that this process has received
}

func (c *Copy) path(suffix string) string {
	return filepath.Join(c.own.config.Dir, copiesDir, c.ID+suffix)
}

// State tells which rows the copy has. The time is zero if that is unknown without reading them.
func (c *Copy) State() Copied {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

// Changes is a peer's response to a request for its changed rows.
type Changes struct {
	Stream io.ReadCloser // nil if nothing has changed
	Next   Position      // if its Run differs from that of the request, the stream has all rows
}

// Update adds the changes that fetch returns. If another call is changing the copy, it waits for that.
func (c *Copy) Update(ctx context.Context, fetch func(since Position) (Changes, error)) error {
	release, err := c.busy.Take(ctx)
	if err != nil {
		return err
	}
	defer release()

	file, since := c.nextRequest()
	if err := c.own.config.CheckSpace(0); err != nil {
		return err
	}
	began, _ := c.own.config.Now()
	changes, err := fetch(since)
	if err != nil {
		return err
	}

	if changes.Stream != nil {
		defer changes.Stream.Close()
		fill := func(f *os.File) (copyFile, error) { return receive(ctx, f, changes.Stream) }
		if changes.Next.Run == since.Run {
			err = c.append(file, fill)
		} else {
			err = c.replace(fill)
		}
		if err != nil {
			return err
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if isWhole := changes.Next.Run != since.Run; changes.Stream != nil && (isWhole || c.since == since) {
		c.since = changes.Next // unless a reader has found damage meanwhile
	}
	c.standIn = nil
	c.state.Name, c.state.Until = c.file.coverage.Copied[c.ID].Name, began.UTC()
	return c.reopenLocked()
}

// nextRequest returns the zero position if the file is not as it was left, or has doubled in size.
func (c *Copy) nextRequest() (copyFile, Position) {
	info, err := os.Stat(c.path(copySuffix))

	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil || info.Size() != c.file.size {
		c.since = Position{}
	}
	if c.file.size > 2*c.file.firstSize+copySlack {
		return c.file, Position{}
	}
	return c.file, c.since
}

// receive writes a stream to f, and checks it on the way.
func receive(ctx context.Context, f *os.File, stream io.Reader) (file copyFile, err error) {
	file.coverage, file.oldest, err = scanStream(ctx, io.TeeReader(stream, f))
	return file, err
}

// fillFunc writes to the file of a copy, and describes the rows that it has written.
type fillFunc func(*os.File) (copyFile, error)

// writeTo makes the additions to f durable, and returns the new size of f.
func (fill fillFunc) writeTo(f *os.File) (copyFile, error) {
	file, err := fill(f)
	if err != nil {
		return file, err
	}
	if file.size, err = f.Seek(0, io.SeekEnd); err != nil {
		return file, err
	}
	return file, f.Sync()
}

func (c *Copy) append(file copyFile, fill fillFunc) error {
	f, err := os.OpenFile(c.path(copySuffix), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer f.Close()

	added, err := fill.writeTo(f)
	if err != nil {
		return errors.Join(err, os.Truncate(f.Name(), file.size))
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.file.size, c.file.oldest, c.file.coverage = added.size, min(file.oldest, added.oldest), added.coverage
	return nil
}

// replace writes the file anew. The old one stays until the new one is complete.
func (c *Copy) replace(fill fillFunc) error {
	dir := filepath.Dir(c.path(copySuffix))
	if err := disk.MakeDir(dir, disk.SyncDir); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, c.ID+disk.TempMark)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // fails harmlessly after the rename

	file, err := fill.writeTo(f)
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}

	c.mu.Lock()
	if err = os.Rename(f.Name(), c.path(copySuffix)); err == nil {
		file.generation, file.firstSize = c.file.generation+1, cmp.Or(file.firstSize, file.size)
		c.file = file
	}
	c.mu.Unlock()

	if err != nil {
		return err
	}
	return disk.SyncDir(dir)
}

// NoteHeard records that the node responds, so that it may get further rows.
func (c *Copy) NoteHeard() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.heard, _ = c.own.config.Now()
	return c.reopenLocked()
}

func (c *Copy) reopenLocked() error {
	if !c.state.IsFinal {
		return nil
	}
	c.state.IsFinal = false
	return removeFile(c.path(finalSuffix))
}

// NoteGone records that the node does not respond. A copy that is up to date becomes final.
func (c *Copy) NoteGone() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state.IsFinal || !c.isCurrentLocked() {
		return nil
	}

	c.state.IsFinal = true
	return disk.ReplaceJSON(c.path(finalSuffix), c.state)
}

func (c *Copy) isCurrentLocked() bool {
	isUpdated := c.since != Position{} && c.heard.Sub(c.state.Until) <= maxCopyLag
	return isUpdated || c.state.IsFinal
}

// copyReader reads a copy as it was at one time.
type copyReader struct {
	*os.File
	copyFile
	of        *Copy
	state     Copied
	isCurrent bool
}

func (c *Copy) open() (copyReader, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, err := os.Open(c.path(copySuffix))
	return copyReader{File: f, copyFile: c.file, of: c, state: c.state, isCurrent: c.isCurrentLocked()}, err
}

// read passes the file from an offset to use. It completes the coverage with what this node knows
// of the peer, unless the file is damaged. The next update then replaces the file.
func (r copyReader) read(ctx context.Context, offset int64,
	use func(context.Context, io.Reader) (Coverage, error)) (Coverage, error) {
	c, err := use(ctx, io.NewSectionReader(r.File, offset, r.size-offset))
	if c = Union(c); err == nil && !r.state.Until.IsZero() {
		c.Copied[r.of.ID] = r.state
	}

	if err != nil && ctx.Err() == nil && r.isDamaged(ctx) {
		r.of.mu.Lock()
		defer r.of.mu.Unlock()
		r.of.since = Position{}
		return c, errors.Join(errDamagedCopy, err, r.of.reopenLocked())
	}
	return c, err
}

var errDamagedCopy = errors.New("the copy is damaged")

// isDamaged tells damage from a failure of the destination.
func (r copyReader) isDamaged(ctx context.Context) bool {
	_, err := CheckStream(ctx, io.NewSectionReader(r.File, 0, r.size))
	return err != nil && ctx.Err() == nil
}

// Expire removes the rows from the file that the node's own ledger would have removed by now.
func (c *Copy) Expire(ctx context.Context) error {
	if !c.busy.TryAcquire() {
		return nil
	}
	defer c.busy.Release()

	r, err := c.open()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer r.Close()

	expired := c.own.expired.Load()
	if r.oldest >= expired {
		return nil
	}
	return c.replace(func(f *os.File) (file copyFile, err error) {
		out := NewStreamWriter(f)
		out.expired = expired
		r.state.IsFinal = false // only the second file may say so, because the node may return
		if file.coverage, err = r.read(ctx, 0, out.Append); err != nil && !errors.Is(err, errDamagedCopy) {
			return file, err
		}

		file.oldest, file.firstSize = out.oldest, r.firstSize
		return file, out.End(file.coverage)
	})
}

// standIn is a ledger in memory with the rows of a copy.
type standIn struct {
	loaded chan struct{} // closed when the other fields are set
	ledger *Ledger
	until  time.Time
	err    error
}

// StandIn returns a ledger with the rows of the copy, and the time up to which it has them, which
// damage can make zero. That ledger stays in memory until the node responds again.
func (c *Copy) StandIn(ctx context.Context) (_ *Ledger, until time.Time, _ error) {
	c.mu.Lock()
	s := c.standIn
	if s == nil {
		s = &standIn{loaded: make(chan struct{})}
		c.standIn = s
		go c.load(context.WithoutCancel(ctx), s) // a later query can use it, if this one gives up
	}
	c.mu.Unlock()

	if !task.Await(ctx, s.loaded) {
		return nil, until, errors.New("its copy is still being read, so try again in a minute")
	}
	return s.ledger, s.until, s.err
}

func (c *Copy) load(ctx context.Context, s *standIn) {
	defer close(s.loaded)
	r, err := c.open()
	if err != nil {
		s.err = err
		return
	}
	defer r.Close()

	own := c.own.config
	s.ledger = Open(Config{Keep: own.Keep, Size: own.Size, Now: own.Now, isInMemory: true})
	coverage, err := r.read(ctx, 0, s.ledger.ImportStream)
	if err != nil {
		own.Log.Warn("cannot read all of the copy of a node's download history", "file", r.Name(), "err", err)
	}

	s.until = coverage.Copied[c.ID].Until
	delete(coverage.Copied, c.ID)
	for _, id := range coverage.Nodes {
		s.ledger.addNode(id)
	}
	s.ledger.setOthers(coverage)
}

func removeFile(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
