package git

import (
	"context"
	"os"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// This file has short forms of Ask and Open for tests.

// bodyOf asks s, and formats its reply as a proxy would.
func bodyOf(ctx context.Context, s *Source, op artifact.Op, path, query string) ([]byte, error) {
	reply, err := s.Ask(ctx, artifact.Question{Op: op, Module: module.Version{Path: path, Version: query}})
	switch {
	case err != nil:
		return nil, err
	case op == artifact.OpList:
		return artifact.FormatList(reply.Versions), nil
	}
	return reply.Info.JSON(), nil
}

func (s *Source) Versions(ctx context.Context, path string) ([]byte, error) {
	return bodyOf(ctx, s, artifact.OpList, path, "")
}

func (s *Source) Latest(ctx context.Context, path string) ([]byte, error) {
	return bodyOf(ctx, s, artifact.OpLatest, path, "")
}

func (s *Source) Query(ctx context.Context, path, query string) ([]byte, error) {
	return bodyOf(ctx, s, artifact.OpQuery, path, query)
}

func (s *Source) Info(ctx context.Context, mv module.Version) ([]byte, error) {
	return s.Open(mv).Info(ctx)
}

func (s *Source) GoMod(ctx context.Context, mv module.Version) ([]byte, error) {
	return s.Open(mv).GoMod(ctx)
}

func (s *Source) Zip(ctx context.Context, mv module.Version) (*os.File, error) {
	return s.Open(mv).Zip(ctx)
}
