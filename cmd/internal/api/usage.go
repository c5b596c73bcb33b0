package api

import (
	"time"

	"modmirror/mirror/web/usage"
)

// Usage has the main figures of the whole cluster. On the client port, they include private modules
// only for a client that may read all modules.
type Usage struct {
	// Stored counts the versions whose zip is stored. It is nil until the node has counted them.
	Stored *usage.Totals `json:"stored,omitempty"`
	// PublicOnly means that the mirror has private modules which the figures omit.
	PublicOnly bool `json:"publicOnly,omitzero"`

	// Requests and HitRate cover the last 24 hours. HitRate is between 0 and 1, or nil if no request
	// was served.
	Requests int64    `json:"requests"`
	HitRate  *float64 `json:"hitRate,omitempty"`
	Missing  []string `json:"missing,omitempty"` // the nodes whose requests are not all counted

	LastBackup time.Time `json:"lastBackup,omitzero"` // by modmirror backup, or into the bucket
	LastDrill  time.Time `json:"lastDrill,omitzero"`
}

// BackupNote tells a node that a backup of its cluster has just succeeded.
type BackupNote struct {
	Cluster string `json:"cluster"`
	Drill   bool   `json:"drill,omitzero"` // a backup was tested, not made
}
