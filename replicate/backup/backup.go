// Package backup makes and restores backups of a cluster, and checks the data directory of a
// stopped node.
//
// A backup is a snapshot of the catalog, every blob that the catalog refers to, and the tiles that
// verify the records. It must be kept secret: it contains private modules, the download history,
// and the key with which the cluster signs bundles and the rules for edges. It contains neither the
// cluster token nor the signing key of the cluster's own checksum database.
//
// A backup is a directory with one generation per snapshot, or a tar with the same file names:
//
//	modmirror-backup                  "modmirror backup 1\n" (not in a tar)
//	blobs/sha256/ab/ab01…             zips and large go.mod files, shared by all generations
//	sumdb/<name>/tile/8/<level>/<n>   tiles, as in a data directory; also shared
//	generations/<time>/catalog.db     the snapshot
//	generations/<time>/manifest.json  description and checksums of the generation
//	ledger.gz                         the download history at the last backup (ledger.go)
//	tmp/, generations/.making-…       files that are being written
//	quarantine/, trash/               empty; the blob store creates them
//
// A tar is one generation. Its first file is catalog.db and its last manifest.json, both at the
// top level. An encrypted backup is such a tar in the age format (age-encryption.org/v1), or a
// directory:
//
//	modmirror-backup                         "modmirror encrypted backup 1\n"
//	index.json                               the list of files, not encrypted
//	packs/<from>-<through>-<random>.tar.age  blobs and tiles of versions last changed at these seqs
//	generations/<time>.tar.age               catalog.db and manifest.json
//	ledger.gz.age                            the download history at the last backup
//
// The index is not encrypted because the next backup must find out what is already stored, and has
// no key to decrypt anything. Blob names are encrypted too, because the SHA-256 of a public zip
// identifies its module. Plain text goes only to a local temporary directory, never to the
// destination.
//
// A backup in a bucket has the layout of a plain or encrypted directory, with an object for each
// file. While a backup runs, there is also a lock object, locks/<random>. A generation is complete
// once its manifest.json exists.
//
// # Promises
//
// [Make] checks every byte while it copies. If no node has an intact copy of a blob, it fails.
// If it cannot replace an archived file, it still writes its generation; see [Report.Archived].
//
// [Restore] trusts nothing in a backup. It checks the checksums, every catalog row, the SHA-256
// and go.sum hash of every artifact, the signatures of tree heads and the proofs of all records.
// It refuses links, and unknown files in a tar. It goes back to an older tree head only if the
// operator gives a reason, which is recorded in the new cluster's audit log.
//
// In a directory or a bucket, both ignore names that a backup never writes, such as .DS_Store.
//
// From a continuous backup (package continuous), [Restore] takes the catalog and the tiles, but no
// blobs. It reports the blobs and tiles that the bucket lacks, and [Drill] fails if there are any.
// Neither writes to a bucket.
//
// [Drill] and [Fsck] never modify existing files.
//
// # After a crash
//
// A blob, a tile or a tar gets its final name only when it is complete and durable. A generation
// gets its name when its catalog, manifest, blobs and tiles are durable. The next backup removes
// an unfinished generation, and reuses the blobs and tiles that were copied. It also removes the
// files that killed backups of the same user and host have left in [os.TempDir].
//
// In an encrypted directory, the index is written first. A file is part of the backup while the
// index lists it, and is neither changed nor removed during that time. A backup makes each of
// these steps durable before the next:
//
//  1. Remove the files that the index does not list.
//  2. Write each new pack, then the index. An interrupted backup resumes after the last pack.
//  3. Rebuild each missing or damaged pack under a new name, write the index, and remove the old
//     file. This follows step 2, because a version that changed since belongs in a newer pack.
//  4. Write the catalog as a new generation, then the index without missing or damaged generations.
//  5. With --keep, write the index without the older generations, and remove their files.
//
// So a kill or a full disk between any two steps leaves the earlier generations restorable.
//
// A restore first writes a progress file to the data directory, which keeps nodes from starting
// there. The next restore completes an interrupted one, and reuses its blobs. An existing mirror
// is untouched until the catalog of the backup is checked. Then its files move to a subdirectory.
//
// # Disk space
//
// Backup and restore create a temporary file beside their copy of the catalog. It takes about 170
// bytes for each version.
//
// # Subpackages
//
// Package continuous writes and reads the continuous backup in a bucket. Package tend scrubs that
// bucket, and erases removed and dropped zips in it.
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
	"strings"
	"time"

	"golang.org/x/time/rate"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/report/progress"
	"modmirror/mirror/base/units"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// Options configure [Make].
type Options struct {
	To      string       // a directory, a file whose name ends in .tar, or - for a tar that is written to Out
	Out     io.Writer    // receives the tar if To is "-"
	Bucket  bucket.Store // if set, the destination; To is then used only in messages
	Keep    int          // number of generations to keep in a directory; 0 keeps all
	Verify  bool         // read the files of earlier backups again, and replace damaged ones
	Limit   int64        // rate limit in bytes per second; 0 means unlimited
	Version string       // the version of this program, for the manifest
	Log     io.Writer    // receives warnings, and shows progress if it is a terminal

	Recipients *Recipients // if nil, the backup is not encrypted
}

// Make backs up the source to the destination given in o.
func Make(ctx context.Context, from *Source, o Options) (Report, error) {
	m := maker{
		source:  from,
		version: o.Version,
		copier:  copier{sources: from.blobs, verify: o.Verify, progress: progress.New(o.Log)},
	}
	defer m.progress.Done()
	if o.Limit > 0 {
		m.limit = rate.NewLimiter(rate.Limit(o.Limit), bufferSize)
	}

	removeAbandoned(os.TempDir(), cmp.Or(o.Log, io.Discard))

	began := time.Now()
	m.report.Destination = o.To
	var err error
	switch {
	case o.Bucket != nil:
		err = m.toBucket(ctx, o.Bucket, o.Keep, o.Recipients)
	case o.To == "-":
		m.report.Destination = "on the standard output"
		err = m.toTar(ctx, o.Out, "", o.Recipients)
	case strings.HasSuffix(o.To, ".tar"), o.Recipients != nil && strings.HasSuffix(o.To, encryptedSuffix):
		err = m.toFile(ctx, o.To, o.Recipients)
	case o.Recipients != nil:
		err = m.toEncryptedDir(ctx, o.To, o.Keep, o.Recipients)
	default:
		err = m.toDir(ctx, o.To, o.Keep)
	}
	if err != nil {
		return Report{}, fmt.Errorf("backup from %s: %w", from.name, err)
	}

	m.report.NewBlobs = m.newBlobs
	m.report.NewBytes = m.newBytes
	m.report.Healed = m.damageReports
	slices.Sort(m.archived)
	m.report.Archived = slices.Compact(m.archived)
	if o.Bucket != nil {
		m.report.Warning = sharedBucketWarning(o.Bucket.String(), m.liveBucket)
	}
	m.report.Stale, m.report.Fallback = from.Stale, from.Fallback
	m.report.Seconds = time.Since(began).Seconds()
	return m.report, nil
}

// unknownTotal is passed to [progress.Bar.Stage] if the number of steps is not known in advance.
const unknownTotal = -1

// maker holds the state of one call of [Make].
type maker struct {
	copier
	source  *Source
	version string
	report  Report
}

// withCatalog creates a work directory, copies the source's catalog into it, verifies the copy, and
// passes it to the callback. It removes the directory afterwards.
func (m *maker) withCatalog(ctx context.Context, work string, write func(*checkedCatalog) error) (err error) {
	if err := os.Mkdir(work, 0o700); err != nil {
		return err
	}

	lock, err := replicate.Lock(work) // keeps removeAbandoned away
	if err != nil {
		return errors.Join(err, os.Remove(work))
	}
	defer lock.Close()
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()

	m.progress.Stage("catalog", unknownTotal)
	path := filepath.Join(work, catalog.Name)
	if err := m.source.catalog(ctx, path); err != nil {
		return err
	}
	c, err := openChecked(ctx, path, m.progress)
	if errors.Is(err, catalog.ErrNewer) {
		return err
	} else if err != nil {
		return fmt.Errorf("%w; if there are other nodes, make the backup from another one", err)
	}
	defer func() { err = errors.Join(err, c.Close()) }()

	c.manifest.Made = time.Now().UTC().Truncate(time.Millisecond)
	c.manifest.Version, c.manifest.Node = m.version, m.source.node
	m.report.Manifest = c.manifest

	if m.liveBucket, err = c.BucketAddress(ctx); err != nil {
		return err
	}
	if m.liveBucket != "" && m.source.bucket != nil {
		m.sources = append(slices.Clip(m.sources), m.source.bucket)
	}

	return write(c)
}

// Report is the result of [Make].
type Report struct {
	Destination string   `json:"destination"`
	Generation  string   `json:"generation,omitempty"` // set only for a backup to a directory
	Manifest    Manifest `json:"manifest"`
	NewBlobs    int      `json:"newBlobs"`
	NewBytes    int64    `json:"newBytes"`
	// Healed contains one message for each damaged or missing file that the backup encountered.
	Healed  []string `json:"healed,omitempty"`
	Removed []string `json:"removed,omitempty"`
	// Archived lists the files that a restore needs, but that remain in an offline tier.
	Archived []string `json:"archived,omitempty"`
	// ArchivedGenerations lists the older generations whose manifest or catalog is in an offline tier.
	ArchivedGenerations []string `json:"archivedGenerations,omitempty"`
	// Unchanged is true if the latest backup was already up to date, so no new one was added.
	Unchanged bool `json:"unchanged,omitempty"`
	// Stale, if not empty, explains why the backup may be missing committed changes.
	Stale string `json:"stale,omitempty"`
	// Fallback, if not empty, explains why the catalog was copied from a node other than the chosen
	// one.
	Fallback string  `json:"fallback,omitempty"`
	Warning  string  `json:"warning,omitempty"`
	Seconds  float64 `json:"seconds"`
	// LedgerWarnings says which download history the backup lacks.
	LedgerWarnings []string `json:"ledgerWarnings,omitempty"`
}

// Print writes the report in human-readable form.
func (r Report) Print(w io.Writer) error {
	m := r.Manifest
	for _, h := range slices.Concat(r.Healed, r.LedgerWarnings) {
		fmt.Fprintf(w, "! %s\n", h)
	}
	printSome(w, "! archived older generation, which this backup does not need", r.ArchivedGenerations)
	printSome(w, "! archived, so a restore cannot read it", r.Archived)
	if len(r.Archived) > 0 {
		fmt.Fprintln(w, "! remove the lifecycle rule, move these files to a tier with instant access, and back up again")
	}
	if r.Warning != "" {
		fmt.Fprintf(w, "! %s\n", r.Warning)
	}
	if r.Fallback != "" {
		fmt.Fprintf(w, "! %s\n", r.Fallback)
	}
	if r.Stale != "" {
		fmt.Fprintf(w, "! this backup may be stale, and lack versions, token revocations, removals and policies: %s\n",
			r.Stale)
	}

	what := "is complete"
	switch {
	case len(r.Archived) > 0:
		what = "is written, but CANNOT BE RESTORED yet"
	case r.Stale != "" && r.Unchanged:
		what = "has this node's state already"
	case r.Stale != "":
		what = "has this node's state"
	case r.Unchanged:
		what = "was complete already: nothing was committed since"
	}
	name := r.Destination
	if r.Generation != "" {
		name = strings.TrimRight(name, `/\`) + "/" + generationsDir + "/" + r.Generation
	}

	fmt.Fprintf(w, "backup %s %s: cluster %s at entry %d\n", name, what, m.Point.Cluster, m.Point.Index)
	fmt.Fprintf(w, "%s, root %d:%s\n",
		units.Count(int(m.Point.Manifests), "module version"), m.Point.Seq, m.Point.Root)
	fmt.Fprintf(w, "catalog %s; %s, %s, of which %d with %s are new\n",
		disk.Size(m.Catalog.Bytes), units.Count(m.Blobs.Files, "blob"), disk.Size(m.Blobs.Bytes),
		r.NewBlobs, disk.Size(r.NewBytes))
	for _, d := range m.Databases {
		fmt.Fprintf(w, "%s at %d records\n", d.Name, d.Size)
	}

	if len(r.Removed) > 0 {
		fmt.Fprintf(w, "older generations that were removed: %s\n", strings.Join(r.Removed, ", "))
	}
	_, err := fmt.Fprintf(w, "took %s\n", seconds(r.Seconds))
	return err
}
