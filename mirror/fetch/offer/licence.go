package offer

import (
	"bytes"
	"context"
	"io"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/choose"
	"modmirror/mirror/guard"
)

// CheckZip returns an error if the rules refuse the licence in the zip that was opened for req.
func (f *Filter) CheckZip(ctx context.Context, req artifact.Request, zip fetch.Artifact) error {
	rules, err := f.config.Guard.Module(ctx, req.Module.Path)
	if err != nil {
		return err
	}
	return f.explain(ctx, req, guard.Alias{}, checkZip(ctx, rules, req.Module.Version, zip))
}

func checkZip(ctx context.Context, rules guard.Module, version string, zip fetch.Artifact) error {
	var content io.ReaderAt = zip.File
	if zip.File == nil {
		content = bytes.NewReader(zip.Bytes)
	}
	return rules.CheckZip(ctx, version, content, zip.Ref.Size)
}

// readLicence reads the licence of a version from its zip, which it fetches if the need allows that.
func (s *selection) readLicence(ctx context.Context, r *ruleSet, need choose.Need) (l choose.Licence) {
	version := need.Versions[0]

	isRead := r.ReadLicence(ctx, version)
	if !isRead && need.MayFetch {
		err := s.fetchLicence(ctx, r, need)
		l.IsAllowed, l.Err = err == nil, onlyFailure(err)
	}

	l.IsUnread, l.IsRefused = r.IsLicenceUnread(ctx, version), r.RefusesLicence(ctx, version)
	l.IsAllowed = l.IsAllowed || isRead && !l.IsRefused
	l.IsFinal = isRead || need.MayFetch
	return l
}

func (s *selection) fetchLicence(ctx context.Context, r *ruleSet, need choose.Need) error {
	req := artifact.Request{Op: artifact.OpArtifact, Module: s.at(need.Versions[0]), Kind: artifact.Zip}
	man, err := s.config.Fetcher.Lookup(ctx, req)
	if err != nil {
		return err
	}

	zip, err := s.config.Fetcher.Get(s.lookupContext(ctx, r, need), req, man)
	if err != nil {
		return err
	}
	defer zip.Close()
	return checkZip(ctx, r.Module, req.Module.Version, zip)
}
