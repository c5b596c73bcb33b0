package guard

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Version is a module version as one client may see it. It need not be stored.
type Version struct {
	guard *Guard

	Manifest artifact.Manifest // has a zero Record if the version is not stored, or is unlisted
	Alias    Alias
	// NeedsLogin is true if the result depends on the client's credential, even if it is an error.
	NeedsLogin bool

	// If one of these fields is set, the version comes with an error. The client has the
	// permissions, however, so the other fields are valid.
	Shadowed error // the result of [Guard.CheckShadowed]
	Unlisted bool  // the version must look like a missing one; see [Catalog.IsUnlisted]
}

// Version decides whether a client may access a version. It returns an error if the client may not
// read the path or the alias, or if the version is unlisted or shadowed. Otherwise the client may
// have the go.mod and the checksums, and [Version.Check] decides on the info and the zip. It does
// not contact the module's source.
func (g *Guard) Version(ctx context.Context, client Client, mv module.Version) (Version, error) {
	audience, err := g.mayRead(client, mv.Path)
	if err != nil {
		return Version{NeedsLogin: audience == Readers}, err
	}

	var v Version
	man, err := g.config.Catalog.Manifest(ctx, mv)
	if err == nil {
		v, err = g.VersionExceptPath(ctx, client, man)
	}
	v.NeedsLogin = v.NeedsLogin || audience == Readers
	return v, err
}

// VersionExceptPath is like [Guard.Version], for a caller that checks the permission for the path
// at another time. A download does so before its fetch, during which the credential may expire.
func (g *Guard) VersionExceptPath(ctx context.Context, client Client, man artifact.Manifest) (v Version, err error) {
	mv := man.Module
	v = Version{guard: g, Manifest: man}

	switch entry := g.config.Private.Of(mv.Path); {
	case entry == nil && man.Record.IsOwn():
		v.Manifest, v.Unlisted = artifact.Manifest{Module: mv}, true
		return v, artifact.NotExist("%s: not found", mv)
	case entry != nil && !entry.Public:
		if v.Alias, err = g.AliasOf(ctx, mv); err != nil {
			return Version{}, err
		}
		if v.NeedsLogin, err = g.mayReadAs(client, mv.Path, v.Alias); err != nil {
			return Version{NeedsLogin: v.NeedsLogin}, err
		}
	}

	v.Shadowed = g.CheckShadowed(ctx, mv)
	return v, v.Shadowed
}

// Lists reports whether [Guard.Version] would succeed, for a caller that already has the manifest.
func (g *Guard) Lists(ctx context.Context, client Client, man artifact.Manifest) bool {
	if _, err := g.mayRead(client, man.Module.Path); err != nil {
		return false
	}
	_, err := g.VersionExceptPath(ctx, client, man)
	return err == nil
}

// Check is [Module.Check] under the rules of both the path and the alias. It uses only local data.
// The kind is that of the artifact that the client wants.
func (v Version) Check(ctx context.Context, kind artifact.Kind) error {
	mv := v.Manifest.Module
	q := Question{Version: mv.Version, Zip: kind == artifact.Zip}

	err := v.guard.Check(ctx, mv.Path, Alias{}, q)
	if err == nil && v.Alias.Path != "" {
		err = v.guard.Check(ctx, mv.Path, v.Alias, q)
	}
	return err
}

// CheckForGraph is like [Version.Check] for the .info, under the rules of [Module.ForGraph].
func (v Version) CheckForGraph(ctx context.Context) error {
	if v.Alias.Path != "" { // the version is private, so all rules apply
		return v.Check(ctx, artifact.Info)
	}

	mv := v.Manifest.Module
	m, err := v.guard.Module(ctx, mv.Path)
	if err == nil {
		_, err = m.ForGraph().Check(ctx, Question{Version: mv.Version})
	}
	return err
}

// CheckRemoved is [Guard.CheckRemoved] for both the path and the alias.
func (v Version) CheckRemoved(ctx context.Context) error {
	// A version that is not stored yet may point to the same commit as a removed one. Only the
	// source knows its commit, so allow a lookup in that case.
	mv, lookUpCommit := v.Manifest.Module, v.Manifest.Zip.IsZero()
	if err := v.guard.CheckRemoved(ctx, mv, lookUpCommit); err != nil || v.Alias.Path == "" {
		return err
	}

	const lookUpAliasCommit = false
	return v.guard.CheckRemoved(ctx, module.Version{Path: v.Alias.Path, Version: mv.Version}, lookUpAliasCommit)
}
