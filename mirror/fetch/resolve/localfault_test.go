package resolve_test

import (
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest/rig"
)

// In a cluster, another node takes over, so a list without the new version would give older code
// needlessly.
func TestLocalFaultMakesListFromGitWaitOnlyInACluster(t *testing.T) {
	readOnly := artifact.Mark(artifact.ErrUnavailable, artifact.ErrLocal)
	for name, tt := range map[string]struct {
		sourceErr, commitErr error
		inCluster            bool
	}{
		"the clone is read-only":        {sourceErr: readOnly},
		"the disk is full":              {commitErr: artifact.ErrNoSpace},
		"a member's clone is read-only": {sourceErr: readOnly, inCluster: true},
		"a member's disk is full":       {commitErr: artifact.ErrNoSpace, inCluster: true},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			entries, err := private.New(private.Entry{Match: "example.com", Served: true, Anyone: true, Kind: private.FromGit})
			if err != nil {
				t.Fatal(err)
			}

			faultAt := time.Now().Add(time.Hour)
			b := rig.NewOutageBench(t, func(c *rig.Setup) {
				c.Retry.Window, c.Private, c.InCluster = retry.DefaultWindow, entries, tt.inCluster
				c.Starved = func() error {
					if time.Now().Before(faultAt) {
						return nil
					}
					return tt.commitErr
				}
			})
			time.Sleep(2 * time.Hour) // the list expires
			b.Set(rig.FourVersions, rig.NewestInfo, tt.sourceErr, 0)

			begin := time.Now()
			b.Want(rig.ListOf, 200, rig.UpToHeld)
			if took := time.Since(begin); (took >= time.Second) != tt.inCluster {
				t.Errorf("the list took %v, want a wait only in a cluster", took)
			}
		})
	}
}
