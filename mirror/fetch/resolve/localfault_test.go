package resolve_test

import (
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest/rig"
)

func TestLocalFaultMakesNoListFromGitWait(t *testing.T) {
	for name, tt := range map[string]struct{ sourceErr, commitErr error }{
		"the clone is read-only": {sourceErr: artifact.Mark(artifact.ErrUnavailable, artifact.ErrLocal)},
		"the disk is full":       {commitErr: artifact.ErrNoSpace},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			entries, err := private.New(private.Entry{Match: "example.com", Served: true, Anyone: true, Kind: private.FromGit})
			if err != nil {
				t.Fatal(err)
			}

			faultAt := time.Now().Add(time.Hour)
			b := rig.NewOutageBench(t, func(c *rig.Setup) {
				c.Retry.Window, c.Private = retry.DefaultWindow, entries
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
			if took := time.Since(begin); took >= time.Second {
				t.Errorf("the list took %v, want no wait", took)
			}
		})
	}
}
