package harness

import (
	"encoding/json"
	"slices"
	"time"

	"modmirror/replicate/backup/continuous"
)

// WaitBucket waits until a leader says that the bucket has all earlier commits and their blobs.
func (s *Cluster) WaitBucket() {
	s.T.Helper()
	now, last := time.Now(), ""
	isComplete := func(n *Node) bool {
		var status struct{ Bucket continuous.Status }
		_, last = s.Get(n.Process, "/status")
		err := json.Unmarshal([]byte(last), &status)
		return err == nil && status.Bucket.Current.After(now) && status.Bucket.Unconfirmed == 0
	}

	s.WaitFor("complete backup", func() bool { return slices.ContainsFunc(s.Alive(), isComplete) },
		func() string { return last })
}
