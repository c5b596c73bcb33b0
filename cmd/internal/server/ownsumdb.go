package server

import (
	"modmirror/cmd/internal/feature/ownsumdb"
)

func openOwnSumDB(n *Node) (*ownsumdb.Service, error) {
	o, err := ownsumdb.Open(ownsumdb.Config{
		Settings:        n.config,
		Replica:         n.replica,
		Cluster:         n.cluster,
		Members:         &n.members,
		SumDBs:          n.storage.sumDBs,
		Stores:          n.sources.buckets,
		Backup:          n.backup,
		Transport:       n.env.upstream,
		OthersUseBucket: n.peersUseOwnBucket,
		Alarm:           n.activity.Alarm,
		Log:             n.log,
		Metrics:         n.metrics,
	})
	if err != nil {
		return nil, err
	}

	n.parts.onClose(o.Close)
	n.parts.onRun(o.DB.Run, o.Monitor.Run)
	return o, o.Monitor.Metrics().Register(n.metrics)
}
