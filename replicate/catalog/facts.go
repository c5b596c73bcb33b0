package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"modmirror/mirror/base/codec"
)

// Facts are the results of audited actions that code needs later. They are committed together with
// the audit entry, and never expire. Each list is in the order of the actions.
type Facts struct {
	Trees []ExportedTree `json:"trees,omitempty"` // of ActionExport
	Parts []ImportedPart `json:"parts,omitempty"` // of ActionImport
	// Addresses hold the bucket before an ActionBucketMove, the [MovedTag] of an ActionTagMove, the
	// [PipelineRun] of an ActionPolicyPipeline, the receipt for the removals of an ActionImport, or
	// the verifier of an ActionSigningKeyRetire.
	Addresses []string `json:"-"`
	// Clusters hold the [Rejection] of ActionClusterReject and ActionBucketTakeOver. Those of
	// ActionRestore are ancestors, and come only from [OldFacts]: see [Reader.Ancestors].
	Clusters []string `json:"-"`
}

// ExportedTree is the tree of a checksum database that a bundle has carried.
type ExportedTree struct {
	Database string `json:"database"`
	Size     int64  `json:"size"`
}

// ImportedPart is a part of a bundle that was imported completely.
type ImportedPart struct {
	Bundle   string `json:"bundle"`
	Number   int64  `json:"number"`
	Of       int64  `json:"of"`
	Unsigned bool   `json:"unsigned,omitzero"` // imported without the exporter's key
}

// maxFacts limits the facts of one action.
const maxFacts = 1024

func (f Facts) count() int { return len(f.Trees) + len(f.Parts) + len(f.Addresses) + len(f.Clusters) }

// IsZero reports whether there is no fact.
func (f Facts) IsZero() bool { return f.count() == 0 }

func appendFacts(b []byte, f Facts) ([]byte, error) {
	valid := f.count() <= maxFacts

	b = appendInts(b, int64(len(f.Trees)))
	for _, t := range f.Trees {
		valid = valid && t.Size >= 0
		b = appendInts(codec.AppendString(b, t.Database), t.Size)
	}
	b = appendInts(b, int64(len(f.Parts)))
	for _, p := range f.Parts {
		valid = valid && p.Number >= 0 && p.Of >= 0
		b = appendFlag(appendInts(codec.AppendString(b, p.Bundle), p.Number, p.Of), p.Unsigned)
	}

	if !valid {
		return nil, fmt.Errorf("an audit entry has more than %d facts, or a negative number: %w", maxFacts, ErrInvalid)
	}
	return appendStrings(appendStrings(b, f.Addresses), f.Clusters), nil
}

func decodeFacts(d *codec.Decoder) (f Facts) {
	for n := d.Int(); n > 0 && d.Err == nil; n-- {
		f.Trees = append(f.Trees, ExportedTree{Database: d.Text(), Size: d.Int()})
	}
	for n := d.Int(); n > 0 && d.Err == nil; n-- {
		f.Parts = append(f.Parts, ImportedPart{Bundle: d.Text(), Number: d.Int(), Of: d.Int(), Unsigned: d.Flag()})
	}
	f.Addresses = decodeStrings(d, maxFacts, "addresses")
	f.Clusters = decodeStrings(d, maxFacts, "clusters")
	return f
}

func parseFacts(key, value []byte) (Facts, error) {
	d := verifyChecksum(key, value)
	f := decodeFacts(&d)
	if err := d.End(); err != nil {
		return Facts{}, damaged(err, "facts of audit entry %d", numberInKey(key))
	}
	return f, nil
}

func factsPrefix(action string) []byte { return []byte(action + "\x00") }

func (s auditLog) putFacts(a Audit, f Facts) error {
	value, err := appendFacts(nil, f)
	if err != nil || f.IsZero() {
		return err
	}

	key := numberedKey(factsPrefix(a.Action), a.Number)
	return s.bucket(bucketFacts).Put(key, appendChecksum(key, value))
}

// FactsCommand appends an entry to the audit log, and stores its facts.
type FactsCommand struct {
	Audit Audit
	Facts Facts
}

func (FactsCommand) kind() byte { return kindFacts }

func (c FactsCommand) apply(tx Tx) (Result, error) { return tx.applyAuditWith(c.Audit, c.Facts) }

func (c FactsCommand) encode(b []byte) ([]byte, error) {
	b, err := appendAudit(b, c.Audit)
	if err != nil {
		return nil, err
	}
	return appendFacts(b, c.Facts)
}

func decodeFactsCommand(d *codec.Decoder) FactsCommand {
	return FactsCommand{Audit: decodeAudit(d), Facts: decodeFacts(d)}
}

// Facts returns the facts of all occurrences of an action.
func (c *Reader) Facts(ctx context.Context, action string) (Facts, error) {
	return query(ctx, c, func(tx Tx) (Facts, error) { return tx.facts(action) })
}

func (tx Tx) facts(action string) (all Facts, err error) {
	if tx.Level() < auditLevel {
		entries, err := tx.oldAudits()
		return OldFacts(slices.DeleteFunc(entries, func(a Audit) bool { return a.Action != action })...), err
	}

	for key, value := range withPrefix(tx.bucket(bucketFacts), factsPrefix(action)) {
		f, err := parseFacts(key, value)
		if err != nil {
			return Facts{}, err
		}
		all.Trees = append(all.Trees, f.Trees...)
		all.Parts = append(all.Parts, f.Parts...)
		all.Addresses = append(all.Addresses, f.Addresses...)
		all.Clusters = append(all.Clusters, f.Clusters...)
	}
	return all, nil
}

// Ancestors returns the sorted ids of the clusters from which this one was restored or recovered.
func (c *Reader) Ancestors(ctx context.Context) ([]string, error) {
	return query(ctx, c, func(tx Tx) ([]string, error) {
		restores, err := tx.facts(ActionRestore) // releases below bucketLevel wrote no other row
		all := restores.Clusters
		for _, prefix := range []string{predecessorPrefix, formerClusterPrefix} {
			for key := range withPrefix(tx.bucket(bucketConfig), []byte(prefix)) {
				cluster, _, _ := strings.Cut(string(key[len(prefix):]), "/")
				all = append(all, cluster)
			}
		}

		slices.Sort(all)
		return slices.Compact(all), err
	})
}

// Rejection returns the facts of a decision, made in one cluster, against the history of another.
func Rejection(in, against string) Facts { return Facts{Clusters: []string{in + "/" + against}} }

// RejectedClusters returns one cluster id for each decision against a second history. A restored
// cluster inherits no decision: one against a clone would count against its own predecessor.
func (c *Reader) RejectedClusters(ctx context.Context) ([]string, error) {
	return query(ctx, c, func(tx Tx) (rejected []string, _ error) {
		removals, removalsErr := tx.facts(ActionClusterReject)
		takeOvers, takeOversErr := tx.facts(ActionBucketTakeOver)

		for _, decision := range slices.Concat(removals.Clusters, takeOvers.Clusters) {
			if against, ok := strings.CutPrefix(decision, tx.Cluster()+"/"); ok {
				rejected = append(rejected, against)
			}
		}
		return rejected, errors.Join(removalsErr, takeOversErr)
	})
}
