package server

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/feature/ownsumdb"
)

// nextStartTimeout is shorter than the minute that modmirror install waits for a reload.
const nextStartTimeout = 30 * time.Second

// checkNextStart returns the error with which the reloaded settings would stop the next start, if
// any of them needs a restart. The running node tests that, because only it has the user, the
// variables and the sandbox of the service.
//
// If the next start gets other variables or another sandbox, a failure here proves nothing, and is
// only a warning.
func (n *Node) checkNextStart(loaded *config.ReloadResult) (warnings []string, _ error) {
	if len(loaded.Restart) == 0 {
		return nil, nil
	}

	err := n.testNextStart(loaded.Next)
	unitHasChanged := loaded.IsOfUnit && config.SystemUnit.WasEditedAfter(n.started)
	switch {
	case err == nil:
		return nil, nil
	case errors.Is(err, ErrUntested):
		return []string{config.HideCredentials(err.Error())}, nil
	case unitHasChanged || slices.Contains(loaded.Restart, config.EnvironmentName):
		return []string{fmt.Sprintf("the settings do not work with the unit and the environment that the node "+
			"was started with (%s). Before you restart it, test the new ones with modmirror config check",
			config.HideCredentials(err.Error()))}, nil
	}
	return nil, fmt.Errorf("the next start would fail: %w", loaded.Locate(err))
}

func (n *Node) testNextStart(next config.Node) error {
	if err := next.CheckRereadable(); err != nil {
		return fmt.Errorf("%w: %v", ErrUntested, err)
	}

	ctx, cancel := context.WithTimeout(context.Background(), nextStartTimeout)
	defer cancel()

	held := []string{n.membership.Link.Addr().String()}
	if n.port.addr != nil {
		held = append(held, n.port.addr.String())
	}
	if err := TestAddresses(ctx, next, held...); err != nil {
		return err
	}

	if next.DataDir != n.config.DataDir {
		if err := TestDataDir(next.DataDir); err != nil {
			return err
		}
	}
	if err := TestStart(ctx, next); err != nil {
		return err
	}

	// A real start also writes a probe to the bucket. This node's own start has done that for its bucket.
	old := n.config.Bucket
	old.Keep, old.CacheSize = next.Bucket.Keep, next.Bucket.CacheSize // these do not affect the probe
	if reflect.DeepEqual(next.Bucket, old) {
		return nil
	}
	stores, err := openStores(newNode(next, n.log))
	if err != nil {
		return err
	}
	return ownsumdb.CheckBucket(ctx, next.Bucket, stores.Current)
}
