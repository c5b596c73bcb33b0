package upstream

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// This file has short forms of Ask and Open for tests.

// bodyOf asks s, and formats its reply as a proxy would.
func bodyOf(ctx context.Context, s moduleSource, op artifact.Op, path, query string) ([]byte, error) {
	reply, err := s.Ask(ctx, artifact.Question{Op: op, Module: module.Version{Path: path, Version: query}})
	switch {
	case err != nil:
		return nil, err
	case op == artifact.OpList:
		return artifact.FormatList(reply.Versions), nil
	}
	return reply.Info.JSON(), nil
}

func (l *List) Versions(ctx context.Context, path string) ([]byte, error) {
	return bodyOf(ctx, l, artifact.OpList, path, "")
}

func (l *List) Latest(ctx context.Context, path string) ([]byte, error) {
	return bodyOf(ctx, l, artifact.OpLatest, path, "")
}

func (l *List) Query(ctx context.Context, path, query string) ([]byte, error) {
	return bodyOf(ctx, l, artifact.OpQuery, path, query)
}

func (p *Private) Versions(ctx context.Context, path string) ([]byte, error) {
	return bodyOf(ctx, p, artifact.OpList, path, "")
}

func (p *Private) Latest(ctx context.Context, path string) ([]byte, error) {
	return bodyOf(ctx, p, artifact.OpLatest, path, "")
}

func (p *Private) Query(ctx context.Context, path, query string) ([]byte, error) {
	return bodyOf(ctx, p, artifact.OpQuery, path, query)
}

func (r *Router) Versions(ctx context.Context, path string) ([]byte, error) {
	return bodyOf(ctx, r, artifact.OpList, path, "")
}

func (r *Router) Latest(ctx context.Context, path string) ([]byte, error) {
	return bodyOf(ctx, r, artifact.OpLatest, path, "")
}

func (r *Router) Query(ctx context.Context, path, query string) ([]byte, error) {
	return bodyOf(ctx, r, artifact.OpQuery, path, query)
}
