package ledger

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"

	"modmirror/mirror/base/disk"
)

// A restored cluster has new node ids, and its catalog does not name the nodes of the old one. So
// the restore lists them beside the ledger. If the ledgers of all those nodes are still in use, no
// download is missing.

const formerClustersFile = "former-clusters.json"

// FormerClusters has the ids of all nodes of the clusters that restores have replaced, by cluster id.
type FormerClusters map[string][]string

// AddFormerCluster records the nodes of a replaced cluster in the ledger directory dir.
func AddFormerCluster(dir, cluster string, nodes []string) error {
	all := readFormerClusters(dir)
	all[cluster] = nodes
	data, err := json.Marshal(all)
	if err != nil {
		return err
	}

	if err := disk.MakeDir(dir, disk.SyncDir); err != nil {
		return err
	}
	return disk.Replace(filepath.Join(dir, formerClustersFile), data)
}

// readFormerClusters treats a damaged file like a missing one: queries then warn of lost history.
func readFormerClusters(dir string) FormerClusters {
	data, err := os.ReadFile(filepath.Join(dir, formerClustersFile))
	if err != nil {
		return FormerClusters{}
	}

	all := FormerClusters{}
	if err := json.Unmarshal(data, &all); err != nil {
		return FormerClusters{}
	}
	return all
}

// Covered returns the ids of the nodes and former clusters whose rows the ledgers have together.
func Covered(ledgers []Coverage) (ids []string) {
	for _, c := range ledgers {
		ids = append(ids, c.Nodes...)
	}

	isMissing := func(node string) bool { return !slices.Contains(ids, node) }
	for _, c := range ledgers {
		for cluster, nodes := range c.FormerClusters {
			if len(nodes) > 0 && !slices.ContainsFunc(nodes, isMissing) {
				ids = append(ids, cluster)
			}
		}
	}
	return ids
}
