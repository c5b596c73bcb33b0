package artifact

import (
	"bytes"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"golang.org/x/mod/module"
)

// Question asks a source for something that can change: a list, @latest or a query.
type Question struct {
	Op     Op             // OpList, OpLatest or OpQuery
	Module module.Version // the version is the query for OpQuery, and otherwise empty

	// ForGo is true if a go command waits for the list of a private module. That command reads the
	// newest go.mod next, so an edge lets its centre store that version to test it.
	ForGo bool
	// ForLatest is true if a list is requested because the source has no @latest.
	ForLatest bool
}

// Reply is a source's response to a [Question].
type Reply struct {
	// These fields describe a list.
	Versions  []string      // sorted, without pseudo-versions, and never nil
	Commit    string        // the newest listed pseudo-version, or ""
	Notes     ListNotes     // only another mirror sends them
	Retracted RetractedNote // the same

	Info RevInfo // the result of @latest or a query; its version is valid for the path

	AsOf      time.Time // when the source knew the reply to be current
	Staleness Staleness // Fresh or Relayed
}

// ParseReply parses the body of the response to q, which was current at the given time. Any error it
// returns matches [ErrMalformed] and satisfies [IsInvalidReply].
func ParseReply(q Question, body []byte, asOf time.Time) (Reply, error) {
	parse := parseInfoReply
	if q.Op == OpList {
		parse = parseListReply
	}

	reply, err := parse(body, q.Module.Path)
	if err != nil {
		return Reply{}, invalidReplyError{err}
	}
	reply.AsOf = asOf
	return reply, nil
}

func parseListReply(body []byte, path string) (Reply, error) {
	// HTML or binary data would pass as an empty list, because the go command ignores invalid lines.
	if !utf8.Valid(body) || bytes.ContainsAny(body, "<\x00") {
		return Reply{}, fmt.Errorf("the source's response is not a list: %w", ErrMalformed)
	}

	notes, _ := ParseListNotes(body, path)
	return Reply{
		Versions: ParseList(body, path), Commit: NewestPseudoVersion(body, path),
		Notes: notes, Retracted: parseRetractedNote(body, path),
	}, nil
}

func parseInfoReply(body []byte, path string) (Reply, error) {
	info, err := ParseInfo(body)
	if err != nil {
		return Reply{}, err
	}
	if err := module.Check(path, info.Version); err != nil {
		return Reply{}, fmt.Errorf("the source returned version %s, which this path cannot have: %w",
			info.Version, ErrMalformed)
	}
	return Reply{Info: info}, nil
}

// IsInvalidReply reports whether err comes from [ParseReply]. The request itself has then succeeded.
func IsInvalidReply(err error) bool { return errors.As(err, new(invalidReplyError)) }

type invalidReplyError struct{ error }

func (e invalidReplyError) Unwrap() error { return e.error }
