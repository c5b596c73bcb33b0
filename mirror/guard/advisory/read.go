package advisory

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"unicode/utf8"

	"modmirror/mirror/base/fairshare/bounded"
	"modmirror/mirror/base/textfile"
)

// Limits in bytes.
const (
	maxFeed     = 512 << 20
	maxUnpacked = 4 << 30
	maxEntry    = 16 << 20
	maxUTF16    = 4 << 20
	maxVulnDB   = 32 << 20 // a Go vulnerability database is kept in memory
)

// maxValues bounds the JSON values of one entry. A value of two bytes can take 200 in memory.
const maxValues = 250_000

var errTooLarge = errors.New("the feed exceeds a limit; split it, or leave out other ecosystems")

// readFile parses a feed. One malformed file in a zip fails the whole feed.
func readFile(ctx context.Context, name string) (*Index, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	hash := sha256.New()
	size, err := io.Copy(hash, f)
	if err != nil {
		return nil, err
	}

	x := newIndex()
	x.digest = hex.EncodeToString(hash.Sum(nil))
	all, magic := io.NewSectionReader(f, 0, size), make([]byte, 2)
	if _, err = f.ReadAt(magic, 0); err == nil && string(magic) == "PK" {
		err = x.readZip(ctx, all)
	} else {
		err = x.readJSON(ctx, bufio.NewReader(all), "")
	}
	switch {
	case errors.Is(err, errTooLarge):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("not a zip or JSON file with OSV entries: %w", err)
	case x.entries == 0:
		return nil, errors.New("the feed has no advisories about Go modules")
	}

	x.points = nil
	return x, nil
}

func (x *Index) readZip(ctx context.Context, r *io.SectionReader) error {
	var u unpacker
	unpacked, isVulnDB, root, buffer := int64(0), false, "", bufio.NewReader(nil)
	err := walkZip(r, func(name string, m member) error {
		// A zip of the database's directory has that directory at its top.
		if dir, ok := strings.CutSuffix(cleanName(name), "/index/modules.json"); ok && (!isVulnDB || len(dir) < len(root)) {
			isVulnDB, root = true, dir
		}

		// Count the compressed size too: files can share their bytes, and a long stream can have no
		// output.
		if unpacked += min(max(m.size, m.packed), maxUnpacked); unpacked >= maxUnpacked {
			return fmt.Errorf("more than %d GiB unpacked: %w", maxUnpacked>>30, errTooLarge)
		}
		if !isJSON(name) {
			return ctx.Err()
		}

		err := u.open(r, m)
		if err == nil {
			buffer.Reset(&u)
			err = x.readJSON(ctx, buffer, strings.TrimSuffix(path.Base(name), path.Ext(name)))
		}
		if err != nil {
			return fmt.Errorf("%.100q: %w", name, err)
		}
		return nil
	})
	if err != nil || !isVulnDB || r.Size() > maxVulnDB {
		return err
	}

	return x.keepVulnDB(r, root)
}

// cleanName returns the name of a file in a zip as an absolute path with slashes.
func cleanName(name string) string { return path.Clean("/" + strings.ReplaceAll(name, `\`, "/")) }

func isJSON(name string) bool {
	return strings.EqualFold(path.Ext(name), ".json") && !strings.HasPrefix(path.Base(name), ".") // macOS adds ._NAME
}

var errPartialUTF16 = errors.New("cannot read all of this UTF-16 file; save it as UTF-8")

// readJSON reads entries and arrays of entries, with one entry in memory at a time. An entry without an id gets name:
// the OpenSSF publishes new reports of malicious packages as MAL-0000-*.json, and numbers them later.
func (x *Index) readJSON(ctx context.Context, r *bufio.Reader, name string) error {
	limited := &io.LimitedReader{R: r, N: maxEntry}
	switch mark, _ := r.Peek(3); {
	case string(mark) == "\xef\xbb\xbf":
		_, _ = r.Discard(3)

	case bytes.HasPrefix(mark, []byte("\xff\xfe")), bytes.HasPrefix(mark, []byte("\xfe\xff")):
		b, err := bounded.ReadAll(r, maxUTF16)
		if bounded.IsTooLarge(err) {
			return errPartialUTF16
		}
		if err != nil {
			return errors.Join(err, errPartialUTF16)
		}

		text, err := textfile.Decode(b)
		if err != nil {
			return err
		}
		limited.R = strings.NewReader(text)
	}
	dec, depth := json.NewDecoder(limited), 0
	for n := 1; ctx.Err() == nil; {
		limited.N = maxEntry
		var err error
		if more := dec.More(); more && (depth > 0 || !atArray(dec)) {
			var e boundedEntry
			if err = dec.Decode(&e); err == nil {
				e.ID = cmp.Or(e.ID, name)
				if err = x.add(&e.entry); err == nil {
					n++
				}
			}
		} else if _, err = dec.Token(); err == nil {
			depth = 1 - depth
		}

		switch {
		case limited.N == 0:
			return fmt.Errorf("entry %d is larger than %d MiB: %w", n, maxEntry>>20, errTooLarge)
		case err == io.EOF && depth == 0:
			return nil
		case err != nil:
			return fmt.Errorf("entry %d: %w", n, err)
		}
	}
	return ctx.Err()
}

// atArray reports whether the next value is an array. The caller has called More, which skips white space.
func atArray(dec *json.Decoder) bool {
	var next [1]byte
	_, _ = dec.Buffered().Read(next[:])
	return next[0] == '['
}

// boundedEntry is an entry that is decoded only if it fits into memory.
type boundedEntry struct{ entry }

// UnmarshalJSON implements [json.Unmarshaler].
func (e *boundedEntry) UnmarshalJSON(b []byte) error {
	if len(b) > maxValues {
		if countValues(b) > maxValues {
			return fmt.Errorf("more than %d JSON values: %w", maxValues, errTooLarge)
		}
		if !utf8.Valid(b) { // each invalid byte would be decoded as three bytes
			return errors.New("the text is not UTF-8")
		}
	}
	return json.Unmarshal(b, &e.entry)
}

// countValues returns about how many values a valid JSON text has.
func countValues(b []byte) (n int) {
	for i, quoted := 0, false; i < len(b); i++ {
		switch c := b[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case !quoted && (c == ',' || c == '[' || c == '{'):
			n++
		}
	}
	return n
}
