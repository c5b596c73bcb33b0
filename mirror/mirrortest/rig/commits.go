package rig

import (
	"context"
	"fmt"
	"sync/atomic"

	"golang.org/x/mod/module"

	"modmirror/mirror/guard"
)

const (
	BadCommit, GoodCommit = "badbadbadbad", "600d600d600d"

	BadAsV0   = "v0.0.0-20240102030405-" + BadCommit
	BadAsNext = "v1.4.1-0.20240102030405-" + BadCommit
	GoodAsV0  = "v0.0.0-20240102030405-" + GoodCommit
)

// Commit adds versions of example.com/lib whose infos name a commit.
func (g *Ruled) Commit(hash string, versions ...string) {
	for _, v := range versions {
		g.Lib(v, "-- .info --", fmt.Sprintf(`{"Version":%q,"Origin":{"Hash":"%s%028d"}}`, v, hash, 0))
	}
}

// WantVersions checks the status of the info and the zip of versions of example.com/lib.
func (g *Ruled) WantVersions(status int, text string, versions ...string) {
	g.T.Helper()
	for _, v := range versions {
		g.Want(LibPath+"@v/"+v+".zip", status, text)
		g.Want(LibPath+"@v/"+v+".info", status, text)
	}
}

// OneBlock blocks one version in all odd epochs.
type OneBlock struct {
	Module  module.Version
	Changes atomic.Uint64
}

func (b *OneBlock) Epoch() uint64 { return b.Changes.Load() }

func (b *OneBlock) Blocks(context.Context) ([]guard.Block, error) {
	return []guard.Block{{Module: b.Module, Reason: "malicious"}}[:b.Epoch()%2], nil
}
