package own

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// segment is one link of a name's chain in the bucket: the records between two trees. It is a note
// with the signature of the name's key:
//
//	modmirror-own-log segment 1
//	s3://example/mirror
//	17 open J5XQ…
//	1205 9Yc0… 1207 dRgq…
//	corp.example.com/p v1.2.0 h1:g61t… h1:NqM8…
//	golang.org/x/text v0.3.0 h1:g61t… h1:NqM8… sum.golang.org 0 66385784
//
//	— sum.example.com Az3grgda…
//
// Because of the first line, no client and no witness takes it for a head. So a signer may sign a
// segment that then loses its place to another one.
type segment struct {
	bucket   string // the bucket's address; a copy elsewhere is refused, as it may lack newer segments
	number   int64  // starts at 1; the zero segment stands for an empty chain
	state    string
	cluster  string // id of the writer
	from, to tlog.Tree
	records  []artifact.Logged
}

// The states of a chain, as its newest segment gives them.
const (
	chainOpen    = "open"    // no client has a head beyond this segment
	chainPartial = "partial" // older heads cover records that are not written yet
	chainOff     = "off"     // later heads do not wait for the bucket
	chainRetired = "retired" // the name gets no more heads
)

const (
	segmentHeader = "modmirror-own-log segment 1"

	// A segment ends with the record that reaches one of these limits. It fits into one command.
	segmentRecords = 2048
	segmentBytes   = 192 << 10
	maxSegment     = 2 * segmentBytes // bounds a read
)

func formatRecord(l artifact.Logged) string {
	line := fmt.Sprintf("%s %s %s %s", l.Module.Path, l.Module.Version, l.ZipSum, l.ModSum)
	if !l.IsPrivate() {
		line += fmt.Sprintf(" %s %d %d", l.Source.Database, l.Source.ID, l.Source.TreeSize)
	}
	return line + "\n"
}

func (g segment) text() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n%s\n%d %s %s\n", segmentHeader, g.bucket, g.number, g.state, g.cluster)
	fmt.Fprintf(&b, "%d %s %d %s\n", g.from.N, g.from.Hash, g.to.N, g.to.Hash)
	for _, l := range g.records {
		b.WriteString(formatRecord(l))
	}
	return b.String()
}

// openSegment checks the signature of data, and parses it.
func (k *Key) openSegment(data []byte) (g segment, err error) {
	verifier, err := note.NewVerifier(k.Verifier)
	if err != nil {
		return g, err
	}
	signed, err := note.Open(data, note.VerifierList(verifier))
	if err != nil {
		return g, errors.New("it lacks the signature of the key") // the cause can quote private names
	}

	lines := strings.Split(strings.TrimSuffix(signed.Text, "\n"), "\n")
	if len(lines) < 4 {
		return g, errors.New("it is no segment")
	}

	// The comparison at the end finds every field that does not parse.
	var from, to string
	g.bucket = lines[1]
	_, _ = fmt.Sscan(lines[2]+" "+lines[3], &g.number, &g.state, &g.cluster, &g.from.N, &from, &g.to.N, &to)
	g.from.Hash, _ = tlog.ParseHash(from)
	g.to.Hash, _ = tlog.ParseHash(to)

	for i, line := range lines[4:] {
		l := artifact.Logged{ID: g.from.N + int64(i)}
		_, _ = fmt.Sscan(line, &l.Module.Path, &l.Module.Version, &l.ZipSum, &l.ModSum,
			&l.Source.Database, &l.Source.ID, &l.Source.TreeSize)
		g.records = append(g.records, l)
	}

	if g.text() != signed.Text || g.from.N < 0 || g.from.N+int64(len(g.records)) != g.to.N {
		return segment{}, errors.New("it is no segment in a format that this version knows")
	}
	return g, nil
}

// next returns the segment after g, with as many of the log's first size records as fit. The
// caller sets its state.
func (s *signer) next(ctx context.Context, g segment, cluster string, size int64) (segment, error) {
	next := segment{bucket: s.Bucket.String(), number: g.number + 1, cluster: cluster}
	records, err := s.Catalog.Records(ctx, g.to.N, int(min(max(size-g.to.N, 0), segmentRecords)))
	if err != nil {
		return next, err
	}

	bytes := 0
	for _, r := range records {
		next.records = append(next.records, r)
		bytes += len(formatRecord(r))
		if bytes >= segmentBytes {
			break
		}
	}

	if next.from, err = s.tree(ctx, g.to.N); err != nil {
		return next, err
	}
	next.to, err = s.tree(ctx, g.to.N+int64(len(next.records)))
	return next, err
}

// tree returns the tree of the log's first size records.
func (s *signer) tree(ctx context.Context, size int64) (tlog.Tree, error) {
	root, err := tlog.TreeHash(size, s.Catalog.Hashes(ctx))
	return tlog.Tree{N: size, Hash: root}, err
}
