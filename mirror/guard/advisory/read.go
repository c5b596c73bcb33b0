package advisory

import (
	"bufio"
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

	"modmirror/mirror/base/textfile"
)

// Limits in bytes.
const (
	maxFeed     = 512 << 20
	maxUnpacked = 4 << 30
	maxEntry    = 16 << 20
	maxVulnDB   = 32 << 20 // a Go vulnerability database is kept in memory
)

// maxValues limits the number of JSON values in one entry. A size limit is not enough, because two
// bytes of JSON can take 200 bytes once decoded.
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

	all := io.NewSectionReader(f, 0, size)
	magic := make([]byte, 2)
	_, err = f.ReadAt(magic, 0)
	if err == nil && string(magic) == "PK" {
		err = x.readZip(ctx, all)
	} else {
		const noDefaultID = ""
		err = x.readJSON(ctx, bufio.NewReader(all), noDefaultID)
	}
	switch {
	case errors.Is(err, errTooLarge):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("not a zip or JSON file with OSV entries: %w", err)
	case x.entries == 0 && x.misspelt > 0:
		return nil, errors.New("the feed has no advisories about Go modules; " + x.EcosystemWarning())
	case x.entries == 0:
		return nil, errors.New("the feed has no advisories about Go modules")
	}

	x.rateByAliases()
	x.points = nil // interning is needed only while parsing
	return x, nil
}

// readZip adds the entries of all JSON files in a zip. If the zip is a Go vulnerability database, x
// also keeps a copy of it.
func (x *Index) readZip(ctx context.Context, r *io.SectionReader) error {
	if err := checkUnpackedSize(r); err != nil {
		return err
	}

	var (
		u        unpacker
		buffer   = bufio.NewReader(nil)
		isVulnDB bool
		root     string // the directory of the database in the zip
	)

	err := walkZip(r, func(name string, m member) error {
		// The database may be in a subdirectory. If there are several, use the outermost one.
		dir, isIndex := strings.CutSuffix(cleanName(name), "/index/modules.json")
		if isIndex && (!isVulnDB || len(dir) < len(root)) {
			isVulnDB, root = true, dir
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

// checkUnpackedSize reads only the directory of a zip, so that an oversized feed is refused at once.
func checkUnpackedSize(r *io.SectionReader) error {
	var unpacked int64
	return walkZip(r, func(_ string, m member) error {
		// Charge each file at least its compressed size. In a crafted zip, many files can point to
		// the same long stream, which takes time to read even if it decompresses to nothing.
		unpacked += min(max(m.size, m.compressedSize), maxUnpacked)
		if unpacked >= maxUnpacked {
			return fmt.Errorf("more than %d GiB unpacked: %w", maxUnpacked>>30, errTooLarge)
		}
		return nil
	})
}

// cleanName returns the name of a file in a zip as an absolute path with slashes.
func cleanName(name string) string { return path.Clean("/" + strings.ReplaceAll(name, `\`, "/")) }

func isJSON(name string) bool {
	// Skip hidden files, such as the ._NAME metadata files that macOS adds to archives.
	return strings.EqualFold(path.Ext(name), ".json") && !strings.HasPrefix(path.Base(name), ".")
}

// readJSON adds entries and arrays of entries to the index, decoding one entry at a time.
//
// Entries without an ID get defaultID, which is the name of their file in a zip. The OpenSSF
// publishes new malware reports as MAL-0000-*.json, and assigns their IDs only later.
func (x *Index) readJSON(ctx context.Context, r *bufio.Reader, defaultID string) error {
	start, _ := r.Peek(4) // any error recurs on the next read
	if err := textfile.CheckEncoding(start); err != nil {
		return err
	}

	limited := &io.LimitedReader{R: textfile.NewReader(r)}
	dec := json.NewDecoder(limited)
	inArray := false
	entryNumber := 1
	for ctx.Err() == nil {
		var err error
		limited.N = maxEntry
		if dec.More() && (inArray || !atArray(dec)) {
			err = x.readEntry(dec, defaultID)
			if err == nil {
				entryNumber++
			}
		} else {
			_, err = dec.Token() // the bracket that opens or closes an array
			if err == nil {
				inArray = !inArray
			}
		}

		switch {
		case limited.N == 0:
			return fmt.Errorf("entry %d is larger than %d MiB: %w", entryNumber, maxEntry>>20, errTooLarge)
		case err == io.EOF && !inArray:
			return nil
		case err != nil:
			return fmt.Errorf("entry %d: %w", entryNumber, err)
		}
	}
	return ctx.Err()
}

func (x *Index) readEntry(dec *json.Decoder, defaultID string) error {
	var e boundedEntry
	if err := dec.Decode(&e); err != nil {
		return err
	}

	e.ID = cmp.Or(e.ID, defaultID)
	return x.add(&e.entry)
}

// atArray reports whether the next value is an array. The caller must first call dec.More, which
// reads up to that value. Whether it also discards the white space depends on the Go release.
func atArray(dec *json.Decoder) bool {
	buffered := dec.Buffered()

	var next [1]byte
	for {
		if _, err := buffered.Read(next[:]); err != nil {
			return false
		}
		if next[0] > ' ' {
			return next[0] == '['
		}
	}
}

// boundedEntry is an entry that is decoded only if it contains at most maxValues JSON values, which
// bounds its memory use.
type boundedEntry struct{ entry }

// UnmarshalJSON implements [json.Unmarshaler].
func (e *boundedEntry) UnmarshalJSON(b []byte) error {
	if len(b) > maxValues {
		if countValues(b) > maxValues {
			return fmt.Errorf("more than %d JSON values: %w", maxValues, errTooLarge)
		}
		// The decoder replaces each invalid byte with U+FFFD, which would triple the memory use.
		if !utf8.Valid(b) {
			return errors.New("the text is not UTF-8")
		}
	}
	return json.Unmarshal(b, &e.entry)
}

// countValues estimates the number of values in valid JSON.
func countValues(b []byte) (n int) {
	quoted := false
	for i := 0; i < len(b); i++ {
		switch b[i] {
		case '\\':
			i++
		case '"':
			quoted = !quoted
		case ',', '[', '{':
			if !quoted {
				n++
			}
		}
	}
	return n
}
