package replicate

import (
	"errors"
	"io"
	"os"

	"github.com/hashicorp/raft"

	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
)

// AtLastEntry returns a catalog that also has the entries of the Raft log that the stopped node has
// not applied. The cluster may have committed them just before the node stopped. If there are such
// entries, it applies them to a copy at path, which the caller must close. Otherwise it returns c.
func (c *Catalog) AtLastEntry(path string) (*Catalog, error) {
	entries, err := raftadapter.CatchPanicValue(c.unappliedEntries)
	if err != nil {
		return nil, err
	}
	if len(entries) == 0 {
		return c, nil
	}

	if err := copyToNewFile(catalog.Path(c.dir), path); err != nil {
		return nil, err
	}
	db := catalog.New(path, nil)
	if err := db.Open(openReadWrite); err != nil {
		return nil, err
	}
	err = raftadapter.CatchPanic(func() error { return db.Apply(entries, make([]any, len(entries))) })
	if err := errors.Join(err, db.Close()); err != nil {
		return nil, err
	}
	return OpenCatalogFile(path)
}

func (c *Catalog) unappliedEntries() (entries []*raft.Log, _ error) {
	if c.raftLogErr != nil {
		return nil, describeFileError("raft log", c.raftLogErr)
	}
	if err := catalog.CheckPages(logPath(c.dir)); err != nil {
		return nil, describeFileError("raft log", err)
	}

	opt := logOptions()
	opt.ReadOnly = true
	store, err := newLog(logPath(c.dir), opt)
	if err != nil {
		return nil, err
	}
	defer store.Close() // opened read-only, so the error can be ignored

	applied, err := viewValue(c.catalog, appliedIndex)
	if err != nil {
		return nil, err
	}

	err = eachEntryAfter(store, applied, func(l *raft.Log) error {
		entries = append(entries, l)
		return nil
	})
	return entries, err
}

func copyToNewFile(from, to string) error {
	src, err := os.Open(from)
	if err != nil {
		return err
	}
	defer src.Close()

	dst, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(dst, src)
	return errors.Join(err, dst.Close())
}
