package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/report/progress"
	"modmirror/mirror/store"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
	"modmirror/sumdb"
)

// RestoreOptions configure [Restore] and [Drill].
type RestoreOptions struct {
	From       string       // a directory, a tar file, or - for a tar that is read from In
	In         io.Reader    // supplies the tar if From is "-"
	Bucket     bucket.Store // if set, the source; From is then used only in messages
	Generation string       // the generation to restore; defaults to the newest
	At         time.Time    // the time to restore a continuous backup to; defaults to the latest
	Dir        string       // the data directory to create
	Databases  []sumdb.Spec // the checksum databases that the operator trusts
	Replace    bool         // move an existing mirror in Dir aside
	// Reason is the operator's justification for going back to an older tree head. If it is empty,
	// such a restore is refused.
	Reason string
	// Log receives any problems that are found. If it is a terminal, it also shows progress.
	Log        io.Writer
	Identities Identities // keys for an encrypted backup

	// Audit creates an entry for the new cluster's audit log, with the operator as its actor.
	Audit func(action, reason string) catalog.Audit

	// The remaining fields are optional and are used only by [Drill].
	OpenBucket continuous.Opener               // opens the bucket that stores the cluster's own checksum database
	Running    func(context.Context) []Running // returns the clusters that run on this machine
}

// Restore turns a backup into the data directory of the first node of a new cluster.
func Restore(ctx context.Context, o RestoreOptions) (RestoreReport, error) {
	r := newRestore(o)
	defer r.copier.progress.Done()

	src, err := o.openSource(ctx)
	if err == nil {
		err = errors.Join(r.run(ctx, src), src.Close())
	}
	if err != nil {
		return r.report, fmt.Errorf("restore from %s: %w", o.From, err)
	}
	return r.report, nil
}

func (o RestoreOptions) openSource(ctx context.Context) (restoreSource, error) {
	if o.Bucket != nil {
		return openBucketSource(ctx, o)
	}
	if !o.At.IsZero() {
		return nil, errNoMoments
	}
	return openRestoreSource(ctx, o.From, o.Generation, o.In, o.Identities)
}

func newRestore(o RestoreOptions) *restore {
	return &restore{RestoreOptions: o, copier: copier{progress: progress.New(o.Log)}}
}

// restore is the state of one call of [Restore].
type restore struct {
	RestoreOptions
	marked  bool // markDir has created the progress file
	isDrill bool
	copier  copier
	report  RestoreReport
}

// RestoreReport is the result of [Restore].
type RestoreReport struct {
	Dir      string   `json:"dataDir"`
	Node     string   `json:"node"`
	Cluster  string   `json:"cluster"`
	Manifest Manifest `json:"manifest"`
	Replaced string   `json:"replaced,omitempty"` // directory with the files of the replaced mirror
	// Older describes the tree heads that the restore rolled back.
	Older []string `json:"older,omitempty"`
	// Tokens lists the tokens that the restore makes valid again, so that the operator can review
	// them.
	Tokens []RestoredToken `json:"tokens,omitempty"`
	// Allowed lists the versions that were removed after the backup and will now be served again.
	Allowed   []string `json:"allowed,omitempty"`
	Unblocked []string `json:"unblocked,omitempty"` // versions that were blocked as malware after the backup
	// Policy is the version of a newer policy that the restore undoes, or 0 if there is none.
	Policy int64 `json:"policy,omitzero"`
	// LiveBucket is the address of the old cluster's continuous backup (--bucket). It is set only
	// when restoring from a different backup.
	LiveBucket string            `json:"liveBucket,omitempty"`
	OwnSumDB   Inherited         `json:"ownSumDB,omitempty"`
	Continuous *ContinuousReport `json:"continuous,omitempty"`
	Checked    FsckReport        `json:"checked"`
	// Copy is the time spent copying, in seconds. It includes verifying the catalog and the blobs.
	Copy    float64         `json:"copySeconds"`
	Verify  float64         `json:"checkSeconds"`
	Seconds float64         `json:"seconds"` // duration of the whole restore
	audit   []catalog.Audit // entries to add to the new cluster's audit log
}

// Print writes the report in human-readable form.
func (r RestoreReport) Print(w io.Writer) error {
	r.printChecked(w)
	for _, o := range r.Older {
		fmt.Fprintf(w, "! rolled back: %s\n", o)
	}
	r.printTokens(w)
	r.printRemovals(w)
	r.OwnSumDB.Print(w)
	PrintLiveBucket(w, r.LiveBucket)
	if r.Replaced != "" {
		fmt.Fprintf(w, "the old data is now in %s; delete it when you no longer need it\n", r.Replaced)
	}

	flags := "--data-dir " + r.Dir
	if r.Continuous != nil {
		flags += " --bucket " + r.Continuous.Bucket
		if slices.ContainsFunc(r.OwnSumDB, func(n InheritedName) bool { return n.Bucket == r.Continuous.Bucket }) {
			flags += " --own-sumdb-bucket"
		}
		fmt.Fprintln(w, "the zips stay in the bucket: the node needs its usual settings with the same --bucket, "+
			"and then takes the bucket over, unless the old cluster still runs")
		fmt.Fprintln(w, "for a trial, add --bucket-read-only")
	}

	_, err := fmt.Fprintf(w, "restored in %s (copied in %s, checked in %s): node %s of the new cluster %s\n"+
		"start it with modmirror serve %s, and the others with empty directories\n",
		seconds(r.Seconds), seconds(r.Copy), seconds(r.Verify), r.Node[:min(8, len(r.Node))], r.Cluster, flags)
	return err
}

// PrintLiveBucket warns that a continuous backup exists at address, after a restore or recovery
// from other data. If address is empty, it prints nothing.
func PrintLiveBucket(w io.Writer, address string) {
	if address != "" {
		fmt.Fprintf(w, "! the continuous backup in %s may be newer, or older: start the node with that --bucket, and read modmirror status\n"+
			"  the node takes later revocations, removals and policy from there, and says if modmirror restore %[1]s loses less\n",
			artifact.PlainText(address))
	}
}

func (r RestoreReport) printChecked(w io.Writer) {
	m := r.Manifest
	if r.Continuous != nil {
		r.Continuous.printMoment(w, m.Point)
		defer r.Continuous.printGaps(w, m.Blobs)
	} else {
		fmt.Fprintf(w, "backup of cluster %s at entry %d, made %s\n",
			m.Point.Cluster, m.Point.Index, m.Made.Format(time.RFC3339))
	}

	fmt.Fprintf(w, "checked: catalog of %s, root %d:%s; %s, %s",
		disk.Size(m.Catalog.Bytes), m.Point.Seq, m.Point.Root,
		artifact.Count(r.Checked.Manifests, "module version"), artifact.Count(r.Checked.Records, "proven record"))
	if r.Continuous == nil || r.Checked.Blobs > 0 {
		fmt.Fprintf(w, "; %s of %s by SHA-256 and go.sum hash",
			artifact.Count(r.Checked.Blobs, "blob"), disk.Size(r.Checked.Bytes))
	}
	fmt.Fprintln(w)

	for _, d := range m.Databases {
		if r.Continuous != nil && slices.Contains(r.Continuous.NoHead, d.Name) {
			fmt.Fprintf(w, "checked: %s, signed tree head of %d records\n", d.Name, d.Size)
			continue
		}
		fmt.Fprintf(w, "checked: %s, signed tree head of %d records, and the tiles that lead to it\n", d.Name, d.Size)
	}
}

func seconds(s float64) time.Duration {
	return time.Duration(s * float64(time.Second)).Round(10 * time.Millisecond)
}

func (r *restore) run(ctx context.Context, src restoreSource) (err error) {
	began := time.Now()
	if err := os.MkdirAll(r.Dir, 0o700); err != nil {
		return fmt.Errorf("--data-dir: %w", err)
	}
	lock, err := replicate.Lock(r.Dir)
	if errors.Is(err, replicate.ErrLocked) {
		return fmt.Errorf("--data-dir %s: a mirror runs on this directory; stop it first", r.Dir)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()

	note, err := r.loadNote(ctx)
	if err != nil {
		return err
	}
	if err := r.markDir(note); err != nil {
		return err
	}

	work, err := r.workDir()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()
	if s, ok := src.(*continuousSource); ok {
		defer s.closeLast() // close it before the work directory is removed
	}

	path := filepath.Join(work, catalog.Name)
	c, err := r.open(ctx, src, path, note)
	if err != nil {
		return errors.Join(err, r.unmarkDir())
	}
	defer c.Close()

	if err := r.moveAside(note); err != nil {
		return err
	}
	if err := r.fill(ctx, src, work, c, began); err != nil {
		return fmt.Errorf("%w; the partial restore is in %s, and no mirror starts on it", err, r.Dir)
	}

	if r.report.OwnSumDB, err = InheritedFrom(ctx, c.Own()); err != nil {
		return err
	}
	if r.report.Continuous == nil {
		if r.report.LiveBucket, err = c.BucketAddress(ctx); err != nil {
			return err
		}
	}
	if err := errors.Join(r.listLostChanges(ctx, src, c, note), c.Close()); err != nil {
		return err
	}

	id, err := replicate.Refound(r.Dir, path, r.report.audit...)
	r.report.Dir = r.Dir
	r.report.Node, r.report.Cluster = id.Node, id.Cluster
	r.report.Seconds = time.Since(began).Seconds()
	return err
}

// open copies the catalog of the backup to path. It fails if the catalog is damaged or not
// acceptable.
func (r *restore) open(ctx context.Context, src restoreSource, path string, note restoreNote) (*checkedCatalog, error) {
	r.copier.progress.Stage("catalog", -1)
	if err := src.catalog(ctx, path); err != nil {
		return nil, err
	}

	c, err := openChecked(ctx, path, r.copier.progress)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", catalog.Name, err)
	}
	if err := r.accept(ctx, src, c, note); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// accept checks whether the backup's catalog may be restored. It verifies the checksum database
// keys and the manifest, guards against a rollback, and checks the free disk space.
func (r *restore) accept(ctx context.Context, src restoreSource, c *checkedCatalog, note restoreNote) error {
	if err := cmp.Or(r.checkKeys(c), src.matches(c.manifest)); err != nil {
		return err
	}

	p := c.manifest.Point
	r.report.audit = []catalog.Audit{r.Audit("restore", fmt.Sprintf("from a backup of cluster %s at entry %d, "+
		"root %d:%s", p.Cluster, p.Index, p.Seq, p.Root))}
	if err := r.refuseRollback(ctx, c, note); err != nil {
		return err
	}

	// Restoring a continuous backup leaves the blobs in the bucket, so skip the disk space check.
	if _, ok := src.(*continuousSource); ok {
		return nil
	}
	return r.checkSpace(c)
}

// checkKeys returns an error if the backup trusts a checksum database key that the operator does
// not. Otherwise an attacker could forge a backup and sign its records with their own key.
func (r *restore) checkKeys(c *checkedCatalog) error {
	for _, db := range c.manifest.Databases {
		if !slices.ContainsFunc(r.Databases, func(s sumdb.Spec) bool { return s.Name == db.Name && s.Key == db.Key }) {
			return fmt.Errorf("the backup trusts the checksum database %s by the key %s, and --sumdb does not: "+
				"if you trust this key, add it to --sumdb: %w", db.Name, db.Key, artifact.ErrRefused)
		}
	}
	return nil
}

// checkSpace returns an error if the backup does not fit on the disk. The check is skipped when
// resuming an interrupted restore, which may have copied most blobs already.
func (r *restore) checkSpace(c *checkedCatalog) error {
	if isResumed := !r.marked && r.hasNote(); isResumed {
		return nil
	}

	space, ok := disk.ReadUsage(r.Dir)
	need := c.manifest.Blobs.Bytes + c.manifest.Catalog.Bytes
	if ok && uint64(need) > space.Free {
		return fmt.Errorf("%s free on the disk of %s, and the backup has %s",
			disk.Size(int64(space.Free)), r.Dir, disk.Size(need))
	}
	return nil
}

// fill copies the backup's blobs and tiles into the data directory and runs the same checks on them
// as [Fsck].
func (r *restore) fill(ctx context.Context, src restoreSource, work string, c *checkedCatalog,
	began time.Time) (err error) {
	store, err := store.OpenToFill(r.Dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	f := newChecker(r.Dir, c.Catalog, store, r.copier.progress)
	defer f.close()
	to := &copier{verify: true, progress: f.progress, checker: f}
	if r.report.Manifest, err = src.fill(ctx, to, store, work, c); err != nil {
		return err
	}

	if s, ok := src.(*continuousSource); ok {
		err := r.fillContinuous(ctx, s, store, c)
		r.report.Copy = time.Since(began).Seconds()
		if err == nil && r.isDrill {
			err = r.awaitComplete(ctx, s, store, c)
		}
		return err
	}

	for _, db := range c.manifest.Databases {
		if db.Size == 0 {
			continue
		}
		if err := r.copyTiles(ctx, src, work, c, db.Name); err != nil {
			return fmt.Errorf("tiles of %s: %w", db.Name, err)
		}
	}
	r.report.Copy = time.Since(began).Seconds()

	err = r.verify(ctx, f, c)
	r.report.Verify = time.Since(began).Seconds() - r.report.Copy
	return err
}

// copyTiles authenticates and copies a checksum database's tiles. Tiles from a tar or an encrypted
// backup must already be unpacked in the work directory.
func (r *restore) copyTiles(ctx context.Context, src restoreSource, work string, c *checkedCatalog,
	database string) error {
	collect := func(from sumdb.Source) error {
		return collectDatabase(ctx, r.Dir, c.Catalog, database, everyRecord, []sumdb.Source{from}, 0)
	}

	root := work
	switch s := src.(type) {
	case *bucketSource:
		return collect(&bucketTiles{dir: s.bucketDir, database: database})
	case *dirSource:
		root = s.path
	}

	tiles, err := sumdb.OpenTilesReadOnly(sumdb.TilesDir(root, database))
	if err != nil {
		return err
	}
	return errors.Join(collect(tiles.Source(sumdb.TilesDir(src.String(), database))), tiles.Close())
}

// verify checks every proof in the data directory, and reports all problems. f has checked the
// blobs during the copy.
func (r *restore) verify(ctx context.Context, f *checker, c *checkedCatalog) error {
	if checked, all := f.report.Blobs, c.manifest.Blobs.Files; checked != all {
		return fmt.Errorf("%d of %d blobs were checked, which is a bug in modmirror", checked, all)
	}
	slices.Sort(f.report.Problems) // blobs were checked concurrently, so the order is arbitrary

	if err := f.checkRecords(ctx); err != nil {
		return err
	}
	var names []string
	for _, db := range c.manifest.Databases {
		names = append(names, db.Name)
	}
	if err := f.checkTiles(ctx, names); err != nil {
		return err
	}

	r.report.Checked = f.report
	if n := len(f.report.Problems); n > 0 {
		for _, p := range f.report.Problems {
			fmt.Fprintln(r.Log, p)
		}
		return fmt.Errorf("the backup has %s, see above; the first: %s: %w",
			artifact.Count(n, "problem"), f.report.Problems[0], artifact.ErrRefused)
	}
	return nil
}
