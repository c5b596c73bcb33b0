package fetchtest

import (
	"context"
	"sync/atomic"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// OneRemoval reports one version as removed in all odd epochs.
type OneRemoval struct {
	Module module.Version
	epoch  atomic.Uint64
}

func (r *OneRemoval) Epoch() uint64 { return r.epoch.Load() }

func (r *OneRemoval) Removals(context.Context) ([]artifact.Removal, error) {
	return []artifact.Removal{{Module: r.Module, Reason: "see https://example.com/why"}}[:r.Epoch()%2], nil
}

// Toggle removes the version, or undoes its removal.
func (r *OneRemoval) Toggle() { r.epoch.Add(1) }
