// Package removal has the handlers of modmirror remove, which withdraws a version under all of its
// names, and can undo that. Package guard refuses removed versions, and upkeep erases their files.
package removal

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard/origin"
	"modmirror/replicate"
	"modmirror/replicate/backup/tend"
	"modmirror/replicate/cluster"
	"modmirror/replicate/sites"
)

// Server handles the requests for removals.
type Server struct {
	Raft    *cluster.RaftLog
	Catalog origin.Catalog
	Private *private.List
	Bucket  *tend.Maintainer // nil unless this node writes to a bucket
	Site    *sites.Site      // decides whether this mirror may undo a removal
}

// Remove removes a version, or undoes its removal.
func (s Server) Remove(r api.Request, body api.Removal) (api.Removal, error) {
	ctx := r.Context()
	retention := s.Raft.Replica.Retention

	// The request doubles as the response, so drop any response fields that the caller has set.
	body = api.Removal{
		Module:  body.Module,
		Version: body.Version,
		Reason:  body.Reason,
		Undo:    body.Undo,
		By:      r.Actor(body.By),
		Time:    s.Raft.Replica.Now(),
	}
	removal, err := body.Parse()
	if err != nil {
		return api.Removal{}, artifact.BadRequest("%v", err)
	}

	if err := s.Raft.Sync(ctx); err != nil { // another node may have stored or removed the version a moment ago
		return api.Removal{}, err
	}
	aliases, err := possibleAliases(ctx, retention, body.Undo)
	if err != nil {
		return api.Removal{}, err
	}
	found, err := findEquivalents(ctx, s.Catalog, removal.Module, aliases)
	if err != nil {
		return api.Removal{}, err
	}

	if body.Undo {
		err = undoRemoval(ctx, &body, retention, s.Site, removal, found)
	} else {
		body.SameCommit, body.UnknownCommit = s.uploadsOfSameCommit(ctx, removal.Module, aliases, found)
		found.stored, body.Kept = s.withoutOtherUploads(ctx, removal.Module, found.stored)
		err = remove(ctx, &body, retention, removal, found)
	}

	if err == nil && !body.Undo && s.Bucket != nil {
		erasure, erasureErr := s.Bucket.AwaitErasure(ctx, append(found.stored, removal.Module))
		body.Bucket = erasure
		if erasureErr != nil {
			body.Warning = strings.TrimPrefix(body.Warning+"; "+erasureErr.Error(), "; ")
		}
	}

	body.Module, body.Version = removal.Module.Path, removal.Module.Version
	return body, err
}

// possibleAliases returns the versions that could hold the same code under an unrelated module
// path, because they may have been fetched from the same repository. For a removal, these are the
// stored private versions. For an undo, they are the removed versions.
func possibleAliases(ctx context.Context, retention replicate.Retention, undo bool) (all []module.Version, err error) {
	if undo {
		removals, err := retention.Removals(ctx)
		for _, r := range removals {
			all = append(all, r.Module)
		}
		return all, err
	}

	for z, err := range retention.Stored(ctx) {
		if err != nil {
			return nil, err
		}
		if z.Private {
			all = append(all, z.Module)
		}
	}
	return all, nil
}

// withoutOtherUploads splits the equivalents of a stored version. Each upload has its own files and
// no other copy, so removing a misspelled one must not delete the correct one. The guard still
// refuses the kept versions.
func (s Server) withoutOtherUploads(ctx context.Context, requested module.Version,
	stored []module.Version) (rest []module.Version, kept []string) {
	if !slices.Contains(stored, requested) {
		return stored, nil
	}

	for _, mv := range stored {
		if mv == requested || !s.Private.IsFromUploads(mv.Path) {
			rest = append(rest, mv)
		} else if man, err := s.Catalog.Manifest(ctx, mv); err != nil || !man.Zip.IsZero() {
			kept = append(kept, mv.String())
		}
	}
	return rest, kept
}

// remove removes a version under every name that it is stored as, and fills in the response fields
// of q. Each name needs its own Raft command to delete its zip.
func remove(ctx context.Context, q *api.Removal, retention replicate.Retention, r artifact.Removal,
	found equivalents) error {
	requested := r.Module
	if semver.Build(requested.Version) != "" && !strings.Contains(q.Version, "+") && len(found.stored) == 0 {
		return fmt.Errorf("no such version is stored; write %s/%s@%s, or %s if the module has no go.mod: %w",
			requested.Path, semver.Major(requested.Version), names.VersionKey(requested.Version), requested,
			artifact.ErrBadRequest)
	}

	q.Again = errors.Is(retention.CheckRemoved(ctx, requested), artifact.ErrPolicy)
	others := slices.DeleteFunc(slices.Clone(found.stored), func(mv module.Version) bool { return mv == requested })
	for _, mv := range append([]module.Version{requested}, others...) {
		r.Module = mv
		zip, err := retention.Remove(ctx, r)
		if err != nil && r.Module != requested {
			return fmt.Errorf("%s is refused, but its copy %s is not deleted; rerun the command: %w",
				requested, r.Module, err)
		}
		if err != nil {
			return err
		}

		q.Bytes += zip.Size
		if r.Module != requested {
			q.Also = append(q.Also, r.Module.String())
		}
	}

	if !found.moduleStored && found.parent.Path != "" {
		q.Warning = fmt.Sprintf("no module %s is stored; if it is a package, remove %s, which is still served",
			requested.Path, found.parent)
	}
	return nil
}

// List lists all removed versions.
func (s Server) List(r api.Request, _ api.None) ([]api.Removal, error) {
	all, err := s.Raft.Replica.Retention.Removals(r.Context())
	out := []api.Removal{}
	for _, r := range all {
		out = append(out, api.Removal{
			Module:  r.Module.Path,
			Version: r.Module.Version,
			Reason:  r.Reason,
			By:      r.By,
			Time:    r.Time.Truncate(time.Second),
		})
	}
	return out, err
}

// undoRemoval reverts the removal of a version and its aliases, the other names for the same code.
// If one of those removals remained, it would keep blocking the code under every name.
func undoRemoval(ctx context.Context, q *api.Removal, retention replicate.Retention, site *sites.Site, r artifact.Removal,
	found equivalents) error {
	all, err := retention.Removals(ctx)
	if err != nil {
		return err
	}

	requested := r.Module
	all = slices.DeleteFunc(all, func(old artifact.Removal) bool { return !found.has(old.Module) })
	if len(all) == 0 {
		return artifact.Rejected("%s is not removed; see modmirror remove --list", requested)
	}
	for _, old := range all {
		if err := site.CheckUndo(old); err != nil {
			return err
		}
	}

	for _, old := range all {
		r.Module = old.Module
		if err := retention.Undo(ctx, r); err != nil {
			return err
		}
		if old.Module != requested {
			q.Also = append(q.Also, old.Module.String())
		}
	}
	return nil
}
