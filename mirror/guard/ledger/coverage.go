package ledger

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"modmirror/mirror/base/disk"
)

// The files beside the rows that tell which downloads of other nodes a ledger has.
const (
	copiedFile         = "copied.json"
	formerClustersFile = "former-clusters.json"
)

// Coverage tells which downloads a ledger has.
type Coverage struct {
	// Nodes are the ids of this node, and of those whose rows it has taken over completely.
	Nodes []string `json:"nodes,omitempty"`
	// Copied has the nodes whose rows come from a copy, by id.
	Copied         map[string]Copied `json:"copied,omitempty"`
	FormerClusters FormerClusters    `json:"formerClusters,omitempty"`
	// LostUntil is the time up to which downloaded versions may be missing altogether.
	LostUntil time.Time `json:"lostUntil,omitzero"`
}

// FormerClusters has the ids of all nodes of the clusters that restores have replaced, by cluster id.
// A restored catalog does not name those nodes. If the ledgers have the rows of all, none is missing.
type FormerClusters map[string][]string

// Copied describes a copy of a node's rows.
type Copied struct {
	Name  string    `json:"name,omitempty"`
	Until time.Time `json:"until"` // the copy has the downloads up to this time
	// IsFinal means that the copy was up to date when the node was last heard. Otherwise the node
	// may have run on, as it does after a backup.
	IsFinal bool `json:"final,omitempty"`
}

// sameCopy is the time by which the copies that two nodes keep of a third one normally differ.
const sameCopy = 30 * time.Second

// with returns what two copies of a node have together.
func (c Copied) with(other Copied) Copied {
	if other.Until.After(c.Until) {
		c, other = other, c
	}
	if c.Until.Sub(other.Until) <= sameCopy {
		c.IsFinal = c.IsFinal || other.IsFinal
	}
	return c
}

// Union returns what several ledgers have together. Copied omits the nodes that are in Nodes.
func Union(ledgers ...Coverage) Coverage {
	all := Coverage{Copied: map[string]Copied{}, FormerClusters: FormerClusters{}}
	for _, c := range ledgers {
		all.Nodes = union(all.Nodes, c.Nodes)
		for cluster, nodes := range c.FormerClusters {
			all.FormerClusters[cluster] = union(all.FormerClusters[cluster], nodes)
		}
		for id, copied := range c.Copied {
			all.Copied[id] = all.Copied[id].with(copied)
		}
		if c.LostUntil.After(all.LostUntil) {
			all.LostUntil = c.LostUntil
		}
	}

	for _, id := range all.Nodes {
		delete(all.Copied, id)
	}
	return all
}

func union(ids, more []string) []string {
	for _, id := range more {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// IsComplete reports whether c has the rows of a node, or of all nodes of a former cluster, up to the
// time when they were last heard.
func (c Coverage) IsComplete(id string) bool {
	isMissing := func(node string) bool { return !slices.Contains(c.Nodes, node) && !c.Copied[node].IsFinal }
	if nodes := c.FormerClusters[id]; len(nodes) > 0 {
		return !slices.ContainsFunc(nodes, isMissing)
	}
	return !isMissing(id)
}

// Has reports whether c leaves nothing for a copy of the node id to add, but for some seconds.
func (c Coverage) Has(id string, other Copied) bool {
	own, ok := c.Copied[id]
	if !ok {
		return slices.Contains(c.Nodes, id)
	}

	both := own.with(other)
	return both.IsFinal == own.IsFinal && both.Until.Sub(own.Until) <= sameCopy
}

// Newest returns the time of the newest copy, or the zero time.
func (c Coverage) Newest() (newest time.Time) {
	for _, copied := range c.Copied {
		if copied.Until.After(newest) {
			newest = copied.Until
		}
	}
	return newest
}

// ReopenCluster notes that a cluster may have run on after c was written.
func (c Coverage) ReopenCluster(cluster string) {
	for _, id := range c.FormerClusters[cluster] {
		c.reopen(id)
	}
	delete(c.FormerClusters, cluster)
}

func (c Coverage) reopen(node string) {
	if copied, ok := c.Copied[node]; ok {
		copied.IsFinal = false
		c.Copied[node] = copied
	}
}

// Coverage returns the coverage of the ledger, including the rows from edges.
func (l *Ledger) Coverage(ctx context.Context) (Coverage, error) {
	if err := l.awaitLoaded(ctx); err != nil {
		return Coverage{}, err
	}

	c := l.covered()
	for _, part := range l.allLedgers() {
		if lost := part.fetched.lostUntil(); lost > seconds(c.LostUntil) {
			c.LostUntil = timeOf(lost).Add(time.Second - 1) // rows have whole seconds
		}
	}
	return c, nil
}

// covered returns the coverage without LostUntil. The caller may change the result.
func (l *Ledger) covered() Coverage {
	l.nodesMu.Lock()
	defer l.nodesMu.Unlock()
	return Union(Coverage{Nodes: l.nodes}, l.others)
}

// CoverAll saves all rows, and then records that the ledger has those that c names.
func (l *Ledger) CoverAll(ctx context.Context, c Coverage) error {
	if err := l.Cover(ctx, c.Nodes...); err != nil {
		return err
	}

	l.covering.Lock()
	defer l.covering.Unlock()

	before := l.covered()
	all := Union(before, c)
	if !maps.Equal(all.Copied, before.Copied) {
		if err := disk.ReplaceJSON(filepath.Join(l.config.Dir, copiedFile), all.Copied); err != nil {
			return err
		}
	}
	if !maps.EqualFunc(all.FormerClusters, before.FormerClusters, slices.Equal) {
		if err := disk.ReplaceJSON(filepath.Join(l.config.Dir, formerClustersFile), all.FormerClusters); err != nil {
			return err
		}
	}

	l.setOthers(all)
	return nil
}

func (l *Ledger) setOthers(c Coverage) {
	l.nodesMu.Lock()
	defer l.nodesMu.Unlock()
	l.others = Coverage{Copied: c.Copied, FormerClusters: c.FormerClusters}
	l.coverageTick.Store(l.config.ticker.tick.Load())
}

// readCoverage treats damaged files like missing ones: queries then warn of lost history.
func readCoverage(dir string) Coverage {
	var c Coverage
	_, copiedErr := disk.ReadJSON(filepath.Join(dir, copiedFile), &c.Copied)
	_, clustersErr := disk.ReadJSON(filepath.Join(dir, formerClustersFile), &c.FormerClusters)
	if errors.Join(copiedErr, clustersErr) != nil {
		return Union()
	}
	return Union(c)
}

// AddFormerCluster records the nodes of a replaced cluster in the ledger directory dir.
func AddFormerCluster(dir, cluster string, nodes []string) error {
	all := readCoverage(dir).FormerClusters
	all[cluster] = nodes

	if err := disk.MakeDir(dir, disk.SyncDir); err != nil {
		return err
	}
	return disk.ReplaceJSON(filepath.Join(dir, formerClustersFile), all)
}
