package catalog

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"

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
	checkFiles func(tx Tx, report func(format string, args ...any) error) error) iter.Seq[error] {
	return func(yield func(error) bool) {
		k := checker{ctx: ctx, yield: yield, progress: progress}
		err := Safely(recoverAllPanics, func() error {
			return c.Read(ctx, func(tx Tx) error { return k.fsck(tx, c.path, checkFiles) })
		})
		if err != nil && !errors.Is(err, ErrStopped) {
			yield(Printable(err))
		}
	}
}

// fsck implements [DB.Fsck] within a transaction on the catalog file at path.
func (k *checker) fsck(tx Tx, path string, checkFiles func(Tx, func(string, ...any) error) error) error {
	k.tx = tx
	k.forEachRow = k.walkRows

	if healthy, err := k.checkPages(path); err != nil || !healthy {
		return err
	}
	if err := k.run(k.checkInlineRow); err != nil {
		return err
	}
	if checkFiles == nil {
		return nil
	}
	return checkFiles(tx, k.report)
}

// ErrStopped means that the caller of [DB.Fsck] has ended the iteration.
var ErrStopped = errors.New("the check was stopped")

// checker verifies the rows of a catalog. It is used by fsck, by the scrub, and to validate a
// catalog received from elsewhere.
//
// Its methods pass each problem to [checker.report] instead of returning it. They return an error
// only if the whole check must stop, so a nil result does not mean that a row is intact.
type checker struct {
	tx    Tx
	ctx   context.Context
	yield func(error) bool // receives each problem, and returns false to end the check

	// forEachRow iterates over a bucket, passing every key and value to the callback.
	forEachRow func(bucket []byte, row func(key, value []byte) error) error
	// checkInlineFiles, if not nil, is called for each manifest instead of the default check of its
	// .info and go.mod files.
	checkInlineFiles func(m artifact.Manifest) error

	progress    func(done, total int)
	done, total int
	rowCounts   map[string]int // the number of rows in each bucket that has been checked
}

// report passes a problem to k.yield. It returns [ErrStopped] if k.yield returns false.
func (k *checker) report(format string, args ...any) error {
	if !k.yield(Printable(fmt.Errorf(format, args...))) {
		return ErrStopped
	}
	return nil
}

// bucketCheck pairs a bucket with the function that checks its rows.
type bucketCheck struct {
	bucket []byte
	row    func(key, value []byte) error
}

// bucketChecks returns the checks for the bbolt buckets that exist at the catalog's feature level.
// If inline is nil, bucketInline is left out.
func (k *checker) bucketChecks(inline func(key, value []byte) error) []bucketCheck {
	all := []bucketCheck{
		{bucketKeys, k.checkKeyRow},
		{bucketHeads, k.checkHeadRow},
		{bucketManifests, k.checkManifestRow},
		{bucketInline, inline},
		{bucketConflicts, k.checkConflictRow},
		{bucketForks, k.checkForkRow},
		{bucketListings, k.checkListingRow},
		{bucketLog, k.checkLogRow},
		{bucketTokens, k.checkTokenRow},
		{bucketRemovals, k.checkRemovalRow},
		{bucketDrops, k.checkDropRow},
		{bucketRequests, k.checkRequestRow},
		{bucketPolicies, checkParses(k, parsePolicy)},
		{bucketIndex, k.checkIndexRow},
		{bucketNames, k.checkNameRow},
		{bucketBlocks, checkParses(k, parseBlock)},
		{bucketOwnership, k.checkOwnershipRow},
		{bucketOwned, k.checkOwnedRow},
		{bucketOwners, k.checkOwnerRow},
		{bucketWaivers, checkParses(k, parseWaiver)},
		{bucketSites, k.checkSiteRow},
		{bucketAudit, k.checkAuditRow},
		{bucketAuditIndex, k.checkAuditIndexRow},
		{bucketFacts, checkParses(k, parseFacts)},
		{bucketLicences, checkParses(k, parseLicence)},
		{bucketMarks, checkParses(k, parseMark)},
		{bucketUploads, k.checkUploadRow},
		{bucketPins, checkParses(k, parsePin)},
		{bucketRevoked, checkParses(k, parseRevoked)},
		{bucketResponses, checkParses(k, parseResponse)},
		{bucketCorrections, checkParses(k, parseCorrection)},
		{bucketModules, checkParses(k, parseModuleRow)},
	}

	existing := bucketsAt(k.tx.Level())
	return slices.DeleteFunc(all, func(c bucketCheck) bool {
		exists := slices.ContainsFunc(existing, func(name []byte) bool { return bytes.Equal(name, c.bucket) })
		return !exists || c.row == nil
	})
}

// checkParses returns a check that reports the rows that parse rejects.
func checkParses[T any](k *checker, parse func(key, value []byte) (T, error)) func(key, value []byte) error {
	return func(key, value []byte) error {
		if _, err := parse(key, value); err != nil {
			return k.report("%w", err)
		}
		return nil
	}
}

// run checks all rows, using the given function for those in bucketInline.
func (k *checker) run(inline func(key, value []byte) error) error {
	checks := k.bucketChecks(inline)

	if k.progress != nil { // only if needed: counting the rows reads the whole file
		k.total = k.tx.bucket(bucketLeaves).Stats().KeyN
		for _, check := range checks {
			k.total += k.tx.bucket(check.bucket).Stats().KeyN
		}
	}

	k.rowCounts = map[string]int{}
	for _, check := range checks {
		before := k.done
		if err := k.walkRows(check.bucket, check.row); err != nil {
			return err
		}
		k.rowCounts[string(check.bucket)] = k.done - before
	}

	if err := k.checkConfig(); err != nil {
		return err
	}
	return k.checkTree()
}

// checkConfig validates bucketConfig and the list of the cluster's own checksum databases.
func (k *checker) checkConfig() error {
	err := k.tx.bucket(bucketConfig).ForEach(func(key, value []byte) error {
		if err := checkConfigRow(key, value); err != nil {
			return k.report("%w", err)
		}
		return nil
	})
	if err != nil {
		return err
	}

	if _, err := k.tx.ownDB().names(); err != nil {
		return k.report("%w", err)
	}
	if err := checkApplied(k.tx); err != nil {
		return k.report("%w", err)
	}
	return nil
}

// walkRows passes every key and value in a bucket to the callback, and tracks progress.
func (k *checker) walkRows(name []byte, row func(key, value []byte) error) error {
	return k.tx.bucket(name).ForEach(func(key, value []byte) error {
		if err := k.countRow(); err != nil {
			return err
		}
		return row(key, value)
	})
}

// countRow is called once per row. It periodically reports progress and checks for cancellation.
func (k *checker) countRow() error {
	const rowsPerReport = 1024

	k.done++
	if k.done%rowsPerReport == 0 || k.done == k.total {
		if k.progress != nil {
			k.progress(k.done, k.total)
		}
		return k.ctx.Err()
	}
	return nil
}

// checkPages checks the structure of the bbolt file. If healthy is false, the rows are not safe to
// read.
func (k *checker) checkPages(path string) (healthy bool, err error) {
	// Run CheckPages first. bbolt's check can panic on a damaged page, and it runs on its own
	// goroutine, so that panic would end the process.
	if err := CheckPages(path); err != nil {
		return false, k.report("pages: %w", err)
	}

	healthy = true
	problems := k.tx.bolt.Check(bbolt.WithKVStringer(bbolt.HexKVStringer()))
	for p := range problems { // drain the channel, or bbolt's goroutine leaks
		healthy = false
		if err == nil {
			err = k.report("pages: %v", p)
		}
	}
	return healthy, err
}

// checkTree recomputes the Merkle tree from its leaves, and checks the clock and the counters.
func (k *checker) checkTree() error {
	tree, last, err := k.checkLeaves(math.MaxInt64)
	if err != nil {
		return err
	}

	if now, err := k.tx.clock(); err != nil || tree.size > 0 && now < last.unixMicro() {
		err := k.report("the catalog's clock shows %d µs, and leaf %d is of %d µs (%v)",
			now, last.seq, last.unixMicro(), err)
		if err != nil {
			return err
		}
	}

	have, err := k.tx.merkle()
	if err != nil || !bytes.Equal(have.encode(), tree.encode()) {
		err := k.report("Merkle tree: %d leaves have the root %v, the catalog says %d and %v (%v)",
			tree.size, tree.root(), have.size, have.root(), err)
		if err != nil {
			return err
		}
	}

	if err := k.checkCounter(keyManifests, bucketManifests); err != nil {
		return err
	}
	return k.checkCounter(keyConflicts, bucketConflicts)
}

// checkLeaves rebuilds the Merkle tree from its first n leaves. It checks that each leaf has a
// manifest and that the timestamps are in order.
func (k *checker) checkLeaves(n int64) (tree compactTree, last leaf, err error) {
	err = k.forEachRow(bucketLeaves, func(key, value []byte) error {
		seq := tree.size
		if seq == n {
			return errEndScan
		}

		l, err := parseLeaf(key, value)
		if err != nil || l.seq != seq {
			return k.report("leaf %x of the Merkle tree: malformed or out of order, expected %d (%v)", key, seq, err)
		}
		tree.add(l.hash)

		before := last
		last = leaf{seq: seq, stamp: bytes.Clone(l.stamp)}
		if err := last.checkLaterThan(before); err != nil && seq > 0 {
			if err := k.report("leaf %d of the Merkle tree: %w", seq, err); err != nil {
				return err
			}
		}

		// Only the seq at the start of the manifest's row is needed. The rest was checked before.
		newest, width := binary.Uvarint(k.tx.bucket(bucketManifests).Get(l.key))
		if width <= 0 || int64(newest) < seq {
			return k.report("leaf %d of the Merkle tree names %q, whose manifest is missing or older", seq, l.key)
		}
		return nil
	})
	if errors.Is(err, errEndScan) {
		err = nil
	}
	return tree, last, err
}

// checkCounter checks that the counter stored under key equals the number of rows in a bucket.
func (k *checker) checkCounter(key, bucket []byte) error {
	have := k.tx.counter(key)
	want := int64(k.rowCounts[string(bucket)])
	if have != want {
		return k.report("the catalog counts %d %s, and holds %d", have, key, want)
	}
	return nil
}
