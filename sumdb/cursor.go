package sumdb

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// cursor records the position in the catalog up to which a [TileStore] contains the tiles that
// verify the committed records. It is saved in this format:
//
//	modmirror tiles 1
//	8841                                           seq of the next catalog change to process
//	71909756                                       size of the tree whose tiles are stored
//	dRgqg6bNjCv/HjgbQbR4FTQxb01x93qAiafZ4wW6HNI=   root hash of that tree
//	5f70bf18a08660e5…                              SHA-256 of the lines above
//
// The file is replaced as a whole. If it is missing or damaged, all records are checked again.
type cursor struct {
	next int64
	tree tlog.Tree
}

const (
	// cursorFile begins with a dot so that it cannot collide with the directory of a nested
	// database, such as example.com/db inside that of example.com. No element of a database name
	// may begin with a dot.
	cursorFile  = ".cursor"
	cursorTitle = "modmirror tiles 1"
)

func (c cursor) String() string {
	lines := fmt.Sprintf("%s\n%d\n%d\n%s\n", cursorTitle, c.next, c.tree.N, c.tree.Hash)
	return lines + fmt.Sprintf("%x\n", sha256.Sum256([]byte(lines)))
}

// parseCursor parses the output of [cursor.String]. For any other input, it returns an error that
// matches [artifact.ErrDamaged].
func parseCursor(s string) (c cursor, err error) {
	lines := strings.Split(s, "\n")
	if len(lines) == 6 {
		// Parse errors are ignored here, because the round-trip check below catches them.
		c.next, _ = strconv.ParseInt(lines[1], 10, 64)
		c.tree.N, _ = strconv.ParseInt(lines[2], 10, 64)
		hash, _ := base64.StdEncoding.DecodeString(lines[3])
		copy(c.tree.Hash[:], hash)
	}

	inRange := c.next >= 0 && c.tree.N >= 0 && c.tree.N <= maxTree
	if !inRange || c.String() != s {
		return cursor{}, fmt.Errorf("cursor %.200q: %w", s, artifact.ErrDamaged)
	}
	return c, nil
}

// cursor reads the cursor file. It returns the zero cursor if the file does not exist.
func (s *TileStore) cursor() (cursor, error) {
	b, err := s.readStateFile(cursorFile)
	if errors.Is(err, fs.ErrNotExist) {
		return cursor{}, nil
	}
	if err != nil {
		return cursor{}, fmt.Errorf("cursor: %w: %w", err, artifact.ErrDamaged)
	}
	return parseCursor(string(b))
}

// setCursor flushes the buffered tiles, and then replaces the cursor durably.
func (s *TileStore) setCursor(c cursor) error {
	if err := s.writeStateFile(cursorFile, []byte(c.String())); err != nil {
		return fmt.Errorf("store cursor: %w", err)
	}
	return nil
}

// readStateFile reads a file that is stored beside the tiles.
func (s *TileStore) readStateFile(name string) ([]byte, error) {
	if s.root == nil {
		return nil, fs.ErrNotExist
	}
	return s.root.ReadFile(name)
}

// writeStateFile flushes the buffered tiles, and then replaces a file beside them durably.
func (s *TileStore) writeStateFile(name string, data []byte) error {
	if s.readOnly {
		return fmt.Errorf("opened to be read only: %w", artifact.ErrUnavailable)
	}
	if err := s.Err(); err != nil {
		return fmt.Errorf("writing stopped: %w: %w", err, artifact.ErrUnavailable)
	}
	if err := s.Flush(); err != nil {
		return err
	}

	if err := s.replaceFile(name, data, func() {}); err != nil {
		return err
	}
	return s.syncDir(".")
}
