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

// A backup can be older than the last signed head. If a cluster restored from it signed different
// records in place of the missing ones, clients would see a fork. To prevent that, the signer saves
// new records to a bucket before it signs them, and a restored cluster reads them back.
//
// The records are saved in numbered objects called segments. Each starts where the previous one
// ends, so together they form a chain. For example, if segment 16 ends at 1205 records and the log
// has grown to 1207, segment 17 holds the two new records.
//
// This file defines the format. See chain.go for storage, save.go for when segments are written,
// and takeover.go for how a restored cluster uses them.

// segment is a batch of consecutive log records, stored as a note signed with the database's key:
//
//	modmirror-own-log segment 1
//	s3://example/mirror
//	17 open J5XQ…
//	1205 9Yc0… 1207 dRgq…
//	corp.example.com/p v1.2.0 h1:g61t… h1:NqM8…
//	golang.org/x/text v0.3.0 h1:g61t… h1:NqM8… sum.golang.org:0:66385784
//
//	— sum.example.com Az3grgda…
//
// After the header come the bucket's address; the segment's number, state and cluster id; the
// tree's size and root before and after the segment; and one line per record. A legacy record has
// spaces instead of the colons in its source.
//
// The header keeps clients and witnesses from mistaking a segment for a tree head. It is therefore
// harmless to sign a segment that is then discarded because another writer stored a segment with
// the same number first.
type segment struct {
	// bucket is the address of the bucket that the segment was written to. A segment found at any
	// other address is rejected, because a copy of the bucket may lack newer segments.
	bucket   string
	number   int64 // starts at 1; the zero segment stands for an empty chain
	state    string
	cluster  string // id of the cluster that wrote the segment
	from, to tlog.Tree
	records  []artifact.Logged
}

// Values of segment.state. A restored cluster may resume signing from the bucket only if the newest
// segment is open.
const (
	chainOpen    = "open"    // all signed records are in this segment or earlier ones
	chainPartial = "partial" // some signed records have not been copied to the bucket yet
	chainOff     = "off"     // the cluster has stopped saving records to this bucket
	chainRetired = "retired" // the database is retired, and no more heads will be signed
)

const (
	segmentHeader = "modmirror-own-log segment 1"

	// No more records are added to a segment once it reaches either limit, so that it fits into one
	// Raft command.
	segmentRecords = 2048
	segmentBytes   = 192 << 10
	maxSegment     = 2 * segmentBytes // maximum size read from the bucket
)

func formatRecord(l artifact.Logged) string {
	line := fmt.Sprintf("%s %s %s %s", l.Module.Path, l.Module.Version, l.ZipSum, l.ModSum)
	if !l.IsPrivate() {
		line += " " + l.Source.String()
	}
	return line + "\n"
}

// parseRecord is the inverse of formatRecord. The caller must check the round trip.
func parseRecord(id int64, line string) artifact.Logged {
	l := artifact.Logged{ID: id}
	fields, _ := fmt.Sscan(line, &l.Module.Path, &l.Module.Version, &l.ZipSum, &l.ModSum,
		&l.Source.Database, &l.Source.ID, &l.Source.TreeSize)

	// In the form of go.sum, the fifth field is the whole source. Its database may have a port.
	parts := strings.Split(l.Source.Database, ":")
	if n := len(parts); fields == 5 && n >= 3 {
		l.Source = artifact.Source{Database: strings.Join(parts[:n-2], ":"), GoSumForm: true}
		_, _ = fmt.Sscan(parts[n-2]+" "+parts[n-1], &l.Source.ID, &l.Source.TreeSize)
	}
	return l
}

func (seg segment) text() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n%s\n%d %s %s\n", segmentHeader, seg.bucket, seg.number, seg.state, seg.cluster)
	fmt.Fprintf(&b, "%d %s %d %s\n", seg.from.N, seg.from.Hash, seg.to.N, seg.to.Hash)
	for _, l := range seg.records {
		b.WriteString(formatRecord(l))
	}
	return b.String()
}

// openSegment checks the signature of data, and parses it.
func (k *Key) openSegment(data []byte) (seg segment, err error) {
	verifier, err := note.NewVerifier(k.Verifier)
	if err != nil {
		return seg, err
	}
	signed, err := note.Open(data, note.VerifierList(verifier))
	if err != nil {
		// Do not wrap err, because it could quote private module paths.
		return seg, errors.New("it lacks the signature of the key")
	}

	lines := strings.Split(strings.TrimSuffix(signed.Text, "\n"), "\n")
	if len(lines) < 4 {
		return seg, errors.New("it is not a segment")
	}

	// Parse errors are ignored here, because the round-trip check at the end catches them.
	var from, to string
	seg.bucket = lines[1]
	_, _ = fmt.Sscan(lines[2]+" "+lines[3], &seg.number, &seg.state, &seg.cluster, &seg.from.N, &from, &seg.to.N, &to)
	seg.from.Hash, _ = tlog.ParseHash(from)
	seg.to.Hash, _ = tlog.ParseHash(to)

	for i, line := range lines[4:] {
		seg.records = append(seg.records, parseRecord(seg.from.N+int64(i), line))
	}

	if seg.text() != signed.Text || seg.from.N < 0 || seg.from.N+int64(len(seg.records)) != seg.to.N {
		return segment{}, errors.New("it is not a segment in a format that this version supports")
	}
	return seg, nil
}

// nextSegment builds the segment that follows prev. It includes as many records as fit, up to the
// given log size. The caller must set the state field of the returned segment.
func (s *signer) nextSegment(ctx context.Context, prev segment, cluster string, size int64) (segment, error) {
	next := segment{bucket: s.Bucket.String(), number: prev.number + 1, cluster: cluster}
	records, err := s.Catalog.Records(ctx, prev.to.N, int(min(max(size-prev.to.N, 0), segmentRecords)))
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

	if next.from, err = s.tree(ctx, prev.to.N); err != nil {
		return next, err
	}
	next.to, err = s.tree(ctx, prev.to.N+int64(len(next.records)))
	return next, err
}

// tree returns the log's tree as of the given size.
func (s *signer) tree(ctx context.Context, size int64) (tlog.Tree, error) {
	root, err := tlog.TreeHash(size, s.Catalog.Hashes(ctx))
	return tlog.Tree{N: size, Hash: root}, err
}
