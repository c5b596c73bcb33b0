package api

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/replicate"
	"modmirror/replicate/backup/tend"
	"modmirror/replicate/catalog"
	"modmirror/replicate/sites"
)

// Removal describes the removal of a module version. It is used for both requests and responses.
type Removal struct {
	Module  string `json:"module"`
	Version string `json:"version"`
	Reason  string `json:"reason"`
	// By names the person responsible, for the audit log. If the request arrives on the client
	// port, the name of the caller's token is used instead.
	By   string    `json:"by"`
	Time time.Time `json:"time,omitzero"` // set by the node
	// Undo requests that an earlier removal be reverted.
	Undo bool `json:"undo,omitzero"`
	// Bytes is the total size of the removed zips. It and the fields below are set only in
	// responses.
	Bytes int64 `json:"bytes,omitzero"`
	// Again is true if the version had already been removed.
	Again bool `json:"again,omitzero"`

	// Also lists the other versions that were affected because they contain the same code.
	Also []string `json:"also,omitempty"`
	// Warning is set if the request may have named the wrong module, or the removal is incomplete.
	Warning string `json:"warning,omitempty"`

	// Bucket reports on deleting the zip from the bucket. It is nil if there is no bucket or no
	// zip.
	Bucket *tend.Erasure `json:"bucket,omitempty"`

	Confirmation
}

func (q Removal) removal() artifact.Removal {
	return artifact.Removal{
		Module: module.Version{Path: q.Module, Version: q.Version},
		Time:   q.Time,
		By:     q.By,
		Reason: q.Reason,
	}
}

// Check returns an error if q is malformed. A client can call it before sending the request.
func (q Removal) Check() error {
	_, err := q.parse()
	return err
}

// parse validates q and converts it to an [artifact.Removal]. It normalizes the version in the same
// way as the policy does.
func (q Removal) parse() (artifact.Removal, error) {
	r := q.removal()
	mv, err := names.ParseVersion(q.Module + "@" + q.Version)
	isGoRelease := err == nil && mv.Path == toolchain && names.Release(mv) == mv.Version

	switch {
	case isGoRelease && !q.Undo:
		return r, fmt.Errorf("%s has a version for each platform; name one such as v0.0.1-go1.26.3.linux-amd64, or use a deny rule",
			toolchain)
	case err == nil:
		r.Module = mv
	case strings.ContainsAny(q.Version, "<>=|, *") || strings.Count(q.Version, ".") < 2:
		return r, fmt.Errorf("%.100q is not an exact version, such as v1.2.3; to refuse several, use a deny rule",
			q.Version)
	default:
		return r, err
	}
	return r, catalog.CheckRemoval(r)
}

const toolchain = "golang.org/toolchain"

// Remove removes a version, or undoes its removal.
func (s Rules) Remove(r Request) (any, error) {
	ctx := r.Context()
	retention := s.Raft.Replica.Retention

	var body Removal
	if err := r.decode(maxBody, &body); err != nil {
		return nil, err
	}
	// The request doubles as the response, so drop any response fields that the caller has set.
	body = Removal{
		Module:  body.Module,
		Version: body.Version,
		Reason:  body.Reason,
		Undo:    body.Undo,
		By:      r.actor(body.By),
		Time:    time.Now().UTC().Round(0),
	}
	removal, err := body.parse()
	if err != nil {
		return nil, badRequest(err)
	}

	if err := s.Raft.Sync(ctx); err != nil { // another node may have stored or removed the version a moment ago
		return nil, err
	}
	aliases, err := possibleAliases(ctx, retention, body.Undo)
	if err != nil {
		return nil, err
	}
	found, err := findEquivalents(ctx, s.Catalog, removal.Module, aliases)
	if err != nil {
		return nil, err
	}

	if body.Undo {
		err = body.undo(ctx, retention, s.Site, removal, found)
	} else {
		err = body.remove(ctx, retention, removal, found)
	}

	if err == nil && !body.Undo && s.Bucket != nil {
		erasure, erasureErr := s.Bucket.AwaitErasure(ctx, append(found.stored, removal.Module))
		body.Bucket = erasure
		if erasureErr != nil {
			body.Warning = strings.TrimPrefix(body.Warning+"; "+erasureErr.Error(), "; ")
		}
	}

	body.Module, body.Version = removal.Module.Path, removal.Module.Version
	return &body, err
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

// remove removes a version under every name that it is stored as, and fills in the response fields
// of q. Each name needs its own Raft command to delete its zip.
func (q *Removal) remove(ctx context.Context, retention replicate.Retention, r artifact.Removal,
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
			return fmt.Errorf("%s is refused, but its copy %s is not deleted; repeat the command: %w",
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

// Removals lists all removed versions.
func (s Rules) Removals(r Request) (any, error) {
	all, err := s.Raft.Replica.Retention.Removals(r.Context())
	out := []Removal{}
	for _, r := range all {
		out = append(out, Removal{
			Module:  r.Module.Path,
			Version: r.Module.Version,
			Reason:  r.Reason,
			By:      r.By,
			Time:    r.Time.Truncate(time.Second),
		})
	}
	return out, err
}

// undo reverts the removal of a version and of all its aliases, the other names for the same code.
// If one of those removals remained, it would keep blocking the code under every name.
func (q *Removal) undo(ctx context.Context, retention replicate.Retention, site *sites.Site, r artifact.Removal,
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
