package server

import (
	"context"
	"io/fs"
	"path/filepath"
	"sync/atomic"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/auth"
	"modmirror/mirror/auth/oidc"
)

// issuers has the OIDC issuers of a node, which a reload can replace. The zero value has none.
type issuers struct {
	current atomic.Pointer[oidc.Verifier]
	epoch   atomic.Uint64 // rises after current has changed
}

// openIssuers returns the verifier of a list of issuers. It contacts none of them.
func openIssuers(n *Node, list config.Issuers) (*oidc.Verifier, error) {
	dir := filepath.Join(n.config.DataDir, "oidc")
	v, err := oidc.New(oidc.Config{Issuers: list, Dir: dir, Transport: n.env.upstream, RetryFor: n.config.Limits.RetryFor, Log: n.log})
	if err != nil {
		return nil, config.Errorf("--oidc: %v", err)
	}
	return v, nil
}

// use makes v the verifier, and closes the one before. v may be nil.
func (i *issuers) use(v *oidc.Verifier) {
	old := i.current.Swap(v)
	i.epoch.Add(1)
	if old != nil {
		old.Close()
	}
}

// Verify implements [auth.Verifier].
func (i *issuers) Verify(ctx context.Context, credential string) (auth.Reader, error) {
	if v := i.current.Load(); v != nil {
		return v.Verify(ctx, credential)
	}
	return auth.Reader{}, fs.ErrNotExist
}

// providers returns the issuers with which people sign in.
func (i *issuers) providers() []*oidc.Provider {
	if v := i.current.Load(); v != nil {
		return v.Providers()
	}
	return nil
}
