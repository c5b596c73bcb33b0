package catalog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"

	"go.etcd.io/bbolt"

	"modmirror/mirror/artifact"
)

// Fsck verifies the whole catalog in one transaction and yields every problem in printable form. It
// checks bbolt pages, encodings, manifests, proofs, stored files, the Merkle tree, signatures, and
// evidence of forks and conflicts. The optional progress function is called periodically with row
// counts. If ctx is canceled, its error is yielded last.
//
// If checkFiles is not nil, it runs last in the same transaction, to check other files against the
// catalog. It reports each problem through its callback, and must return any error that the
// callback returns.
func (c *DB) Fsck(ctx context.Context, progress func(done, total int),
	checkFiles func(s Tx, bad func(format string, args ...any) error) error) iter.Seq[error] {
	return func(yield func(error) bool) {
		k := checker{ctx: ctx, yield: yield, progress: progress}
		err := Safely(true, func() error {
			return c.Read(ctx, func(s Tx) error {
				k.tx, k.each = s, k.rows
				if healthy, err := k.pages(c.path); err != nil || !healthy {
					return err
				}
				if err := k.run(k.inlineRow); err != nil || checkFiles == nil {
					return err
				}
				return checkFiles(s, k.bad)
			})
		})
		if err != nil && !errors.Is(err, ErrStopped) {
			yield(Printable(err))
		}
	}
}

// ErrStopped means that the caller of [DB.Fsck] has ended the iteration.
var ErrStopped = errors.New("the check was stopped")

// checker checks the rows of a catalog, for fsck, the scrub and received catalogs.
type checker struct {
	tx    Tx
	ctx   context.Context
	yield func(error) bool // receives each problem, and returns false to end the check

	// each iterates over a bucket, passing every key and value to the callback.
	each func(bucket []byte, row func(key, value []byte) error) error
	// inlineOf, if not nil, is called for each manifest instead of the default check of its .info
	// and go.mod files.
	inlineOf func(m artifact.Manifest) error

	progress    func(done, total int)
	done, total int
	rowCounts   map[string]int // the number of rows in each bucket that has been checked
}

// bad reports a problem. If it returns an error, the check ends.
func (k *checker) bad(format string, args ...any) error {
	if !k.yield(Printable(fmt.Errorf(format, args...))) {
		return ErrStopped
	}
	return nil
}

// check pairs a bucket with the function that checks its rows.
type check struct {
	bucket []byte
	row    func(key, value []byte) error
}

// levelChecks returns the checks for the bbolt buckets that exist only at higher feature levels, up
// to the catalog's current level.
func (k *checker) levelChecks() (all []check) {
	if k.tx.Level() >= privateLevel {
		all = append(all, check{bucketLog, k.logRow}, check{bucketTokens, k.tokenRow})
	}
	if k.tx.Level() >= retentionLevel {
		all = append(all, check{bucketRemovals, k.removalRow}, check{bucketDrops, k.dropRow},
			check{bucketRequests, k.requestRow}, check{bucketPolicies, k.policyRow})
	}
	if k.tx.Level() >= signedLevel {
		all = append(all, check{bucketIndex, k.indexRow}, check{bucketNames, k.nameRow})
	}
	if k.tx.Level() >= blockLevel {
		all = append(all, check{bucketBlocks, k.blockRow}, check{bucketOwnership, k.ownershipRow})
	}
	if k.tx.Level() >= peopleLevel {
		all = append(all, check{bucketOwned, k.ownedRow}, check{bucketOwners, k.ownerRow},
			check{bucketWaivers, k.waiverRow})
	}
	if k.tx.Level() >= siteLevel {
		all = append(all, check{bucketSites, k.siteRow})
	}
	return all
}

// run checks all rows, using the given function for those in bucketInline.
func (k *checker) run(inline func(key, value []byte) error) error {
	checks := append([]check{
		{bucketKeys, k.key},
		{bucketHeads, k.treeHead},
		{bucketManifests, k.manifestRow},
		{bucketInline, inline},
		{bucketConflicts, k.conflict},
		{bucketForks, k.fork},
		{bucketListings, k.listingRow},
	}, k.levelChecks()...)

	if k.progress != nil { // only if needed: counting the rows reads the whole file
		k.total = k.tx.bucket(bucketLeaves).Stats().KeyN
		for _, check := range checks {
			k.total += k.tx.bucket(check.bucket).Stats().KeyN
		}
	}

	k.rowCounts = map[string]int{}
	for _, check := range checks {
		before := k.done
		if err := k.rows(check.bucket, check.row); err != nil {
			return err
		}
		k.rowCounts[string(check.bucket)] = k.done - before
	}

	if err := k.config(); err != nil {
		return err
	}
	return k.tree()
}

// config validates bucketConfig and the list of the cluster's own checksum databases.
func (k *checker) config() error {
	err := k.tx.bucket(bucketConfig).ForEach(func(key, value []byte) error {
		if err := checkConfigRow(key, value); err != nil {
			return k.bad("%w", err)
		}
		return nil
	})
	if err != nil {
		return err
	}

	if _, err := k.tx.ownDB().names(); err != nil {
		return k.bad("%w", err)
	}
	if err := checkApplied(k.tx); err != nil {
		return k.bad("%w", err)
	}
	return nil
}

// rows passes every key and value in a bucket to the callback, and tracks progress.
func (k *checker) rows(name []byte, row func(key, value []byte) error) error {
	return k.tx.bucket(name).ForEach(func(key, value []byte) error {
		if err := k.step(); err != nil {
			return err
		}
		return row(key, value)
	})
}

// step is called once per row. It periodically reports progress and checks for cancellation.
func (k *checker) step() error {
	k.done++
	if k.done%1024 == 0 || k.done == k.total {
		if k.progress != nil {
			k.progress(k.done, k.total)
		}
		return k.ctx.Err()
	}
	return nil
}

// pages checks the file's structure. If that is damaged, the rows are not safe to read.
func (k *checker) pages(path string) (healthy bool, err error) {
	// Our own check comes first, because a panic in bbolt's check would end the process.
	if err := CheckPages(path); err != nil {
		return false, k.bad("pages: %w", err)
	}

	healthy = true
	problems := k.tx.bolt.Check(bbolt.WithKVStringer(bbolt.HexKVStringer()))
	for p := range problems { // drain it, or bbolt's goroutine leaks
		healthy = false
		if err == nil {
			err = k.bad("pages: %v", p)
		}
	}
	return healthy, err
}

func (k *checker) key(name, key []byte) error {
	v, err := k.tx.checksums().verifier(string(name))
	if err != nil || v == nil || v.Name() != string(name) {
		return k.bad("key of database %q: %q is not one (%v)", name, key, err)
	}
	return nil
}

func (k *checker) treeHead(key, value []byte) error {
	// The key is the database's name, the byte 0, and eight bytes of size.
	row, err := parseHeadRow(key, value)
	if err != nil || len(key) < 10 || key[len(key)-9] != 0 {
		return k.bad("tree head %q: malformed row", key)
	}

	db := string(key[:len(key)-9])
	v, err := k.tx.checksums().verifier(db)
	if err != nil || v == nil {
		return k.bad("tree head of %q with %d records: the database is not trusted (%v)", db, row.N, err)
	}

	tree, err := artifact.OpenTreeHead(v, row.note)
	if err != nil {
		return k.bad("tree head of %s with %d records: %w", db, row.N, err)
	}
	if tree != row.Tree {
		return k.bad("tree head of %s with %d records and root %v: the signed note says %d and %v",
			db, row.N, row.Hash, tree.N, tree.Hash)
	}
	if err := k.tx.checksums().checkHeadTime(db, row); err != nil {
		return k.bad("tree head of %s with %d records: %w", db, row.N, err)
	}
	return nil
}

func (k *checker) manifestRow(key, value []byte) error {
	row, err := parseManifestRow(value)
	if err != nil {
		return k.bad("manifest %q: %w", key, err)
	}
	m := row.Manifest
	if string(moduleKey(m.Module)) != string(key) {
		return k.bad("manifest %q is that of %s", key, m.Module)
	}

	published := m
	if d, err := k.tx.retention().drop(key); err == nil && m.Zip.IsZero() {
		// A valid manifest needs at least one artifact. The dropped zip may have been the only one,
		// so put it back for this check.
		published.Zip = d.zip
	}
	if err := checkManifest(published); err != nil {
		return k.bad("manifest of %s: %w", m.Module, err)
	}

	enc, err := m.AppendBinary(nil)
	if err != nil {
		return k.bad("manifest of %s: %w", m.Module, err)
	}
	if !k.tx.isLeaf(row.seq, key, enc) {
		if err := k.bad("manifest of %s does not match leaf %d of the Merkle tree", m.Module, row.seq); err != nil {
			return err
		}
	}

	if err := k.record(m); err != nil {
		return err
	}
	if k.inlineOf != nil {
		return k.inlineOf(m)
	}
	return k.parts(m)
}

func (k *checker) record(m artifact.Manifest) error {
	r := m.Record
	if r.IsOwn() {
		if res, err := k.tx.ownDB().checkLogged(r); err != nil || res.Err != nil {
			return k.bad("manifest of %s: %w", m.Module, cmp.Or(err, res.Err))
		}
		return nil
	}

	head, ok, err := k.tx.checksums().head(r.Database, r.TreeSize)
	if err != nil || !ok {
		return k.bad("manifest of %s: tree head of %s with %d records is missing (%v)",
			m.Module, r.Database, r.TreeSize, err)
	}
	if err := r.Check(head.Hash); err != nil {
		return k.bad("manifest of %s: %w", m.Module, err)
	}
	return nil
}

// parts checks the info and go.mod of m, if they are stored in the catalog itself.
func (k *checker) parts(m artifact.Manifest) error {
	for _, kind := range []artifact.Kind{artifact.Info, artifact.Mod} {
		ref := m.Ref(kind)
		if !isInline(ref) {
			continue
		}

		row, ok, err := k.tx.inline(ref.Digest)
		if err == nil && !ok {
			err = inlineDamaged(ref.Digest, "the catalog does not hold its bytes")
		}
		if err == nil {
			err = checkPart(m, kind, ref, row.data)
		}
		if err != nil {
			if err := k.bad("%s of %s: %w", kind, m.Module, err); err != nil {
				return err
			}
		}
	}
	return nil
}

// inlineRow checks that a file stored in the catalog matches its digest, and that the manifest
// which added it still refers to it.
func (k *checker) inlineRow(key, value []byte) error {
	row, err := parseInlineRow(value)
	if err != nil || len(key) != len(artifact.Digest{}) {
		return k.bad("inline bytes %x: malformed row", key)
	}

	d := artifact.Digest(key)
	if have := artifact.DigestOf(row.data); have != d {
		if err := k.bad("inline bytes %v have the digest %v", d, have); err != nil {
			return err
		}
	}

	if l, err := k.tx.leaf(row.seq); err == nil {
		m, ok, err := k.tx.manifest(l.key)
		refersToRow := m.Info.Digest == d || m.Mod.Digest == d
		if err == nil && ok && refersToRow {
			return nil
		}
	}
	return k.bad("inline bytes %v belong to no manifest", d)
}

func (k *checker) conflict(key, value []byte) error {
	d := artifact.Decoder{Rest: value}
	a, b := d.Bytes(), d.Bytes()
	var committed, refused artifact.Manifest
	if err := errors.Join(d.End(), committed.UnmarshalBinary(a), refused.UnmarshalBinary(b)); err != nil {
		return k.bad("conflict %q: %w", key, err)
	}

	if _, err := committed.Merge(refused); !errors.Is(err, artifact.ErrConflict) {
		return k.bad("conflict %q: its two sides do not contradict each other (%v)", key, err)
	}
	return nil
}

func (k *checker) fork(key, value []byte) error {
	row, err := parseForkRow(value)
	if err != nil {
		return k.bad("evidence of a fork %q: %w", key, err)
	}

	v, err := k.tx.checksums().verifier(row.Database)
	if err != nil || v == nil {
		return k.bad("evidence of a fork of %q: the database is not trusted (%v)", row.Database, err)
	}
	if err := row.Check(v); err != nil {
		return k.bad("evidence of a fork of %s: %w", row.Database, err)
	}
	return nil
}

func (k *checker) listingRow(key, _ []byte) error {
	l, _, err := k.tx.listing(string(key))
	if err == nil && l.Path != string(key) {
		err = fmt.Errorf("it is that of %s", l.Path)
	}
	if err == nil {
		err = checkListing(l)
	}
	if err != nil {
		return k.bad("listing of %q: %w", key, err)
	}
	return nil
}

// tree recomputes the Merkle tree from its leaves, and checks the clock and the counters.
func (k *checker) tree() error {
	tree, last, err := k.leaves(math.MaxInt64)
	if err != nil {
		return err
	}

	if now, err := k.tx.clock(); err != nil || tree.size > 0 && now < last.at() {
		err := k.bad("the catalog's clock shows %d µs, and leaf %d is of %d µs (%v)",
			now, last.seq, last.at(), err)
		if err != nil {
			return err
		}
	}

	have, err := k.tx.merkle()
	if err != nil || !bytes.Equal(have.encode(), tree.encode()) {
		err := k.bad("Merkle tree: %d leaves have the root %v, the catalog says %d and %v (%v)",
			tree.size, tree.root(), have.size, have.root(), err)
		if err != nil {
			return err
		}
	}

	counters := []struct{ key, bucket []byte }{{keyManifests, bucketManifests}, {keyConflicts, bucketConflicts}}
	for _, n := range counters {
		if have, want := k.tx.counter(n.key), int64(k.rowCounts[string(n.bucket)]); have != want {
			if err := k.bad("the catalog counts %d %s, and holds %d", have, n.key, want); err != nil {
				return err
			}
		}
	}
	return nil
}
