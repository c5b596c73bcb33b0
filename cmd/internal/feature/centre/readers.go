package centre

import (
	"context"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"io/fs"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/remote/edge"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/tokens"
)

// maxErrorText limits the length of the error message for an invalid credential.
const maxErrorText = 200

// handleReaders verifies the client credentials that an edge forwards. Invalid ones do not count as
// failed logins of the edge, so one client cannot lock out the others.
func (s *Server) handleReaders(r request, q edge.Credentials) (edge.Readers, error) {
	if len(q.List) > edge.MaxCredentials {
		return edge.Readers{}, artifact.BadRequest("want at most %d credentials", edge.MaxCredentials)
	}

	ctx := r.Context()
	// Read the audit log position before the tokens, so that the results are at least as recent as
	// the position that is reported with them.
	mark, _, err := s.awaitMark(ctx, q.Mark)
	if err != nil {
		return edge.Readers{}, err
	}

	a := edge.Readers{Mark: mark, List: make([]edge.Reader, len(q.List))}
	isSingle := len(q.List) == 1
	for i, c := range q.List {
		if c.JWT == "" {
			a.List[i], err = s.tokenReader(ctx, c, isSingle)
		} else if isSingle {
			a.List[i], err = s.jwtReader(ctx, c.JWT)
		} else {
			err = artifact.BadRequest("a JWT must be sent in a separate request")
		}
		if err != nil {
			return edge.Readers{}, artifact.NotAbsent(err)
		}
	}
	return a, nil
}

func toEdgeReader(r auth.Reader) edge.Reader {
	return edge.Reader{Name: r.Name, Person: r.Person, Read: r.Read, Expires: r.Expires}
}

func (s *Server) jwtReader(ctx context.Context, jwt string) (edge.Reader, error) {
	if catalog.IsToken(jwt) {
		return edge.Reader{}, nil
	}
	reader, err := s.config.Access.Relayed(ctx, jwt)
	switch {
	case err == nil:
		return toEdgeReader(reader), nil
	case errors.Is(err, artifact.ErrUnavailable), ctx.Err() != nil:
		return edge.Reader{}, err
	default:
		return edge.Reader{Invalid: artifact.PublicText(err, maxErrorText)}, nil
	}
}

// tokenReader returns the identity and rights of a token. If the token is unknown and mayBeNew is
// true, it waits for this node to catch up with the cluster and tries again.
func (s *Server) tokenReader(ctx context.Context, c edge.Credential, mayBeNew bool) (edge.Reader, error) {
	t, err := s.findToken(ctx, c)
	if errors.Is(err, fs.ErrNotExist) && mayBeNew {
		err = s.catchUp(ctx, c.Prefix)
		if err == nil {
			t, err = s.findToken(ctx, c)
		}
	}

	// An unknown token among those that the edge checks again was valid here, and has ended.
	if err == nil || mayBeNew {
		err = s.config.Replica.Histories.CheckToken(ctx, t.Hash, err)
	}

	switch {
	case errors.Is(err, fs.ErrNotExist):
		return edge.Reader{}, nil
	case errors.Is(err, replicate.ErrRevokedElsewhere):
		return edge.Reader{Invalid: err.Error()}, nil
	case err != nil:
		return edge.Reader{}, err
	case t.Kind == catalog.Session:
		return edge.Reader{Invalid: "this is a browser cookie, not a token"}, nil
	case t.Edge:
		return edge.Reader{Invalid: "this token is for an edge, which must connect directly to the primary mirror"}, nil
	}

	t, err = s.config.People.Current(t)
	switch {
	case errors.Is(err, artifact.ErrUnavailable):
		return edge.Reader{}, err
	case err != nil:
		return edge.Reader{Invalid: artifact.PublicText(err, maxErrorText)}, nil
	}

	reader := tokens.ReaderOf(t)
	if c.Used {
		s.config.Access.NoteUse(reader)
	}
	return toEdgeReader(reader), nil
}

// findToken is like [catalog.Reader.TokenOf], but takes the secret's hash. An unknown token has
// only that hash.
func (s *Server) findToken(ctx context.Context, c edge.Credential) (catalog.Token, error) {
	var want catalog.Token
	hash, err := hex.DecodeString(c.Hash)
	if err != nil || len(hash) != len(want.Hash) {
		return want, artifact.BadRequest("want the SHA-256 of a token")
	}
	copy(want.Hash[:], hash)

	// A token's ID is either part of the secret's prefix or derived from its hash. Try both.
	_, id, _ := strings.Cut(strings.TrimSuffix(c.Prefix, "_"), "_")
	for _, id := range []string{id, catalog.HashID(want.Hash)} {
		t, err := s.config.Replica.Catalog.TokenByID(ctx, id)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil || subtle.ConstantTimeCompare(hash, t.Hash[:]) == 1 {
			return t, err
		}
	}
	return want, fs.ErrNotExist
}

// catchUp waits for recently issued tokens to be replicated to this node.
func (s *Server) catchUp(ctx context.Context, prefix string) error {
	if !catalog.IsOwnedSecret(prefix) {
		return s.config.Freshness.Check(ctx, cluster.NewTokens)
	}
	_, err := s.config.People.CatchUp(ctx, prefix)
	return err
}
