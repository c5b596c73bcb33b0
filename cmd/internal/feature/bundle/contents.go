// Package bundle defines the format of the files that carry modules across an air gap. Package
// export writes them, and package receive imports them into a mirror.
//
// A bundle is a tar of regular files, which may be encrypted with age. Unpacked, it is a module
// proxy (go.dev/ref/mod#goproxy-protocol) with the tiles of its checksum databases:
//
//	CONTENTS                          the first entry
//	CONTENTS.sig                      the exporter's signature; see package rules
//	MODULE/@v/VERSION.{info,mod,zip}
//	MODULE/@v/list, MODULE/@latest
//	sumdb/NAME/{supported,latest,lookup/MODULE@VERSION,tile/8/…}
//	rules/{rules.json,rules.sig,advisories/SHA256}
//	rules/advisories/000…0            in place of the rules: the removals and malware blocks
//
// CONTENTS consists of a header followed by the SHA-256, size and name of every later file:
//
//	modmirror bundle 1
//	id 20300131T180000.250000Z-5f3a9c
//	created 2030-01-31T18:00:07Z
//	part 1 of 2
//	since 20300124T180000.000000Z-07be41
//	database sum.golang.org 66385784
//
//	e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855 0 sumdb/sum.golang.org/supported
//
// A version without a lookup file is private. A large export is split into parts, and each part is
// a complete bundle.
//
// # Promises
//
//   - Entries are read in place, so a name in a bundle is never used as a file system path.
//   - A bundle is rejected if an entry is not a regular file, appears twice, or is not listed in
//     CONTENTS with the correct size.
//   - Reading a file to its end fails unless it matches the listed SHA-256.
//   - If a bundle is truncated, its signature and its complete files remain usable.
package bundle

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/units"
)

// The first two files of a bundle. They are the only ones that CONTENTS does not list.
const (
	ContentsName  = "CONTENTS"
	SignatureName = "CONTENTS.sig"
)

// Limits on the size of an export.
const (
	MaxContents = 64 << 20 // maximum size of CONTENTS, in bytes
	MaxParts    = 9999
)

// maxHeader is the maximum size in bytes of the CONTENTS header, and of each line after it.
const maxHeader = 8 << 10

const magic = "modmirror bundle "

// Contents is the header of a part's CONTENTS file.
type Contents struct {
	ID          ID
	Created     time.Time // UTC, whole seconds
	Part, Parts int       // parts are numbered from 1
	Since       ID        // the preceding bundle, if this is an incremental export
	Databases   []Database
}

// Database is a checksum database whose head is in the bundle.
type Database struct {
	Name string
	// Size is the number of records in the tree. It is for display and for later exports; an import
	// trusts only the signed tree head.
	Size int64
}

// File describes one file in a bundle, as listed in CONTENTS.
type File struct {
	Name string
	artifact.Ref
}

// ID names an export. It begins with the time up to which the exporter's catalog was complete, so
// that a later export can continue from the ID alone.
type ID string

const idTimeLayout = "20060102T150405.000000Z"

var idPattern = regexp.MustCompile(`^[0-9]{8}T[0-9]{6}\.[0-9]{6}Z-[0-9a-f]{6}$`)

// NewID returns a new ID for an export that covers the catalog up to the given time.
func NewID(through time.Time) ID {
	var random [3]byte
	rand.Read(random[:])
	return ID(fmt.Sprintf("%s-%x", through.UTC().Format(idTimeLayout), random))
}

// Through returns the time up to which the export covers the catalog, or an error if id is
// malformed.
func (id ID) Through() (time.Time, error) {
	if !idPattern.MatchString(string(id)) {
		return time.Time{}, fmt.Errorf("%.60q is not the id of a bundle", string(id))
	}
	return time.Parse(idTimeLayout, string(id[:len(idTimeLayout)]))
}

// Text formats the header of the CONTENTS file, which precedes the lines produced by [File.Line].
func (c Contents) Text() []byte {
	b := fmt.Appendf(nil, "%s1\nid %s\ncreated %s\npart %d of %d\n",
		magic, c.ID, c.Created.UTC().Format(time.RFC3339), c.Part, c.Parts)
	if c.Since != "" {
		b = fmt.Appendf(b, "since %s\n", c.Since)
	}
	for _, db := range c.Databases {
		b = fmt.Appendf(b, "database %s %d\n", db.Name, db.Size)
	}
	return append(b, '\n')
}

// Line formats f as a line of the CONTENTS file.
func (f File) Line() []byte { return fmt.Appendf(nil, "%s %d %s\n", f.Digest, f.Size, f.Name) }

var headerPattern = regexp.MustCompile(`^` + magic + `1\nid (\S+)\ncreated (\S+)\npart ([0-9]{1,4}) of ([0-9]{1,4})\n` +
	`(?:since (\S+)\n)?((?:database [!-~]+ [0-9]{1,18}\n)*)\n`)

// parseContents parses a CONTENTS file and adds the listed files to an index. It accepts only the
// exact format that [Contents.Text] and [File.Line] produce.
func parseContents(text io.Reader, files Index) (c Contents, err error) {
	in := bufio.NewReaderSize(text, maxHeader)
	start, _ := in.Peek(maxHeader) // a read error will show up again below
	if !bytes.HasPrefix(start, []byte(magic+"1\n")) {
		return c, errors.New("its format is unknown to this version of modmirror; upgrade it")
	}
	rest, err := c.parseHeader(start)
	if err != nil {
		return c, err
	}
	_, _ = in.Discard(len(start) - len(rest)) // cannot fail: the bytes are already buffered

	for {
		line, err := in.ReadSlice('\n')
		if err == io.EOF && len(line) == 0 {
			return c, files.Err()
		}

		// A read error needs no separate check. It leaves the line without a newline, which
		// parseFile rejects.
		f, err := c.parseFile(line)
		if _, seen := files.Find(f.Name); err == nil && seen {
			err = errors.New("it is listed twice")
		}
		if err != nil {
			return c, fmt.Errorf("%s has the line %.200q: %v", ContentsName, line, err)
		}
		files.Add(Entry{File: f})
	}
}

// parseHeader sets c from the header at the start of text, and returns the lines after it.
func (c *Contents) parseHeader(text []byte) (rest []byte, err error) {
	malformed := fmt.Errorf("the header of %s is malformed", ContentsName)
	m := headerPattern.FindStringSubmatch(string(text))
	if m == nil {
		return nil, malformed
	}

	c.ID, c.Since = ID(m[1]), ID(m[5])
	c.Created, err = time.Parse(time.RFC3339, m[2])
	c.Part, _ = strconv.Atoi(m[3]) // cannot fail: the regexp matched only digits
	c.Parts, _ = strconv.Atoi(m[4])
	for line := range strings.Lines(m[6]) {
		words := strings.Fields(line)
		size, _ := strconv.ParseInt(words[2], 10, 64)
		c.Databases = append(c.Databases, Database{Name: words[1], Size: size})
	}

	_, idErr := c.ID.Through()
	if c.Since != "" && idErr == nil {
		_, idErr = c.Since.Through()
	}
	valid := err == nil && idErr == nil && 1 <= c.Part && c.Part <= c.Parts
	if !valid || string(c.Text()) != m[0] {
		return nil, malformed
	}
	return text[len(m[0]):], nil
}

func (c *Contents) parseFile(line []byte) (f File, err error) {
	text, whole := bytes.CutSuffix(line, []byte("\n"))
	words := bytes.SplitN(text, []byte(" "), 3)
	if !whole || len(words) != 3 {
		return f, errors.New("want a SHA-256, a size and a name")
	}

	if f.Digest, err = artifact.ParseDigest(string(words[0])); err != nil {
		return f, errors.New("malformed SHA-256")
	}
	f.Name = string(words[2])
	f.Size, err = strconv.ParseInt(string(words[1]), 10, 64)
	if err != nil || f.Size < 0 || strconv.FormatInt(f.Size, 10) != string(words[1]) {
		return f, errors.New("malformed size")
	}

	p, err := ParseName(f.Name, c.Databases)
	if err == nil && f.Size > p.maxSize() {
		err = fmt.Errorf("the file is larger than the limit of %s", units.FormatSize(p.maxSize()))
	}
	return f, err
}
