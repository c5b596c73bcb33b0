// Package diff compares two versions of a module: files, lines, exported API, requirements, and new
// imports that let code run programs, use the network or bypass memory safety.
//
// Both zips are hostile input. Each step has limits on time and memory, and the result lists all
// omissions. A Go file is either checked for new imports, or counted in [Report.Unchecked]. Files
// with matching CRCs are still compared byte for byte, because an author can forge a CRC.
package diff

import (
	"bytes"
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/guard/licence"
	"modmirror/mirror/web/browse"
)

// stepTimeout is the time limit for comparing the files, and that for the imports. The API takes
// longest, so it gets as much again, and all that these steps leave over.
const stepTimeout = 4 * time.Second

// Change describes how a file, identifier or requirement differs between two versions.
type Change string

// The kinds of change.
const (
	Added      Change = "added"
	Removed    Change = "removed"
	Changed    Change = "changed"
	Uncompared Change = "not compared" // size and checksum are equal, and no time was left to compare the bytes
)

// File describes a file that differs between the two versions.
type File struct {
	Name   string `json:"name"`
	Change Change `json:"change"`
	// Generated is true if the file has the "Code generated ... DO NOT EDIT." comment in every
	// version that contains it. Note that an author can add that comment to any file.
	Generated bool `json:"generated,omitempty"`
}

// Report describes the differences between two versions. For line-by-line diffs, see [Lines].
type Report struct {
	Summary Summary       `json:"summary"`
	Licence LicenceChange `json:"license"`
	Files   []File        `json:"files"` // sorted by name

	Imports   []Import `json:"newImports"`
	Unchecked []string `json:"uncheckedFiles"` // Go files that could not be fully checked for new imports

	API          []Package     `json:"api"`
	Requirements []Requirement `json:"requirements"`
	Limits       []string      `json:"limits"` // messages about anything else that was omitted

	// These are true if an empty API or Requirements does not mean "no changes". Limits says why.
	APIIncomplete          bool `json:"-"`
	RequirementsIncomplete bool `json:"-"`
}

// LicenceChange has the licences of both versions, which may be equal.
type LicenceChange struct {
	From licence.Expression `json:"from"`
	To   licence.Expression `json:"to"`
}

// Compare returns the changes from one version to another. It takes at most about 12 seconds. If
// the old version is the zero Module, everything is reported as added.
func Compare(ctx context.Context, from, to *browse.Module) (*Report, error) {
	return compare(ctx, from, to, stepTimeout)
}

func compare(ctx context.Context, from, to *browse.Module, limit time.Duration) (*Report, error) {
	// The lists are empty rather than nil, so that the JSON has [] and not null.
	r := &Report{
		Files:        []File{},
		Imports:      []Import{},
		Unchecked:    []string{},
		API:          []Package{},
		Requirements: []Requirement{},
		Limits:       []string{},
	}

	steps := []func(context.Context, *browse.Module, *browse.Module) error{
		r.compareFiles, r.compareImports, r.compareGoMod, r.compareLicences,
	}
	apiCtx, cancel := context.WithTimeout(ctx, 3*limit)
	defer cancel()

	for _, step := range steps {
		stepCtx, cancel := context.WithTimeout(ctx, limit)
		err := step(stepCtx, from, to)
		cancel()
		if err != nil {
			return nil, err
		}
	}

	r.compareAPI(apiCtx, from, to)
	r.summarize()
	return r, nil
}

// Size returns the approximate memory use of r, in bytes.
func (r *Report) Size() int64 {
	size := 1<<10 + 16*len(r.Unchecked) + 200*len(r.Requirements) + 150*len(r.Imports)
	for _, f := range r.Files {
		size += 40 + len(f.Name)
	}
	for _, p := range r.API {
		for _, s := range p.Symbols {
			size += 96 + len(s.Name) + len(s.From) + len(s.To) + len(s.Via)
		}
	}
	return int64(size)
}

func (r *Report) compareLicences(_ context.Context, from, to *browse.Module) (err error) {
	if r.Licence.From, err = from.Licence(); err != nil {
		return err
	}
	r.Licence.To, err = to.Licence()
	return err
}

func (r *Report) compareFiles(ctx context.Context, from, to *browse.Module) error {
	var alikeGo, alikeOther []browse.File // files with the same size and checksum in both versions
	for _, f := range to.Files("") {
		old, ok := from.Stat(f.Name)
		switch {
		case !ok:
			r.Files = append(r.Files, File{Name: f.Name, Change: Added})
		case old.Size != f.Size || old.CRC32 != f.CRC32:
			r.Files = append(r.Files, File{Name: f.Name, Change: Changed})
		case browse.IsNonTestGo(f.Name):
			alikeGo = append(alikeGo, f)
		default:
			alikeOther = append(alikeOther, f)
		}
	}

	for _, f := range from.Files("") {
		if _, ok := to.Stat(f.Name); !ok {
			r.Files = append(r.Files, File{Name: f.Name, Change: Removed})
		}
	}

	// Compare Go files first, in case we run out of time.
	buffer := make([]byte, 64<<10)
	uncompared := false
	for _, f := range slices.Concat(alikeGo, alikeOther) {
		change, err := compareBytes(ctx, from, to, f, buffer)
		if err != nil {
			return err
		}
		if change != "" {
			r.Files = append(r.Files, File{Name: f.Name, Change: change})
			uncompared = uncompared || change == Uncompared
		}
	}

	if uncompared {
		r.Limits = append(r.Limits, `Time ran out for the files marked "not compared". `+
			"They have the same size and CRC-32 in both versions, so they are equal unless the author has forged that.")
	}

	slices.SortFunc(r.Files, func(a, b File) int { return strings.Compare(a.Name, b.Name) })
	return nil
}

// compareBytes compares the contents of f in the two versions, and returns "" if they are
// identical. The file must have the same size in both.
func compareBytes(ctx context.Context, from, to *browse.Module, f browse.File, buffer []byte) (Change, error) {
	if ctx.Err() != nil {
		return Uncompared, nil
	}

	old, _ := from.Stat(f.Name)
	if from.HasSameData(old, to, f, buffer) {
		return "", nil
	}

	oldReader, newReader := from.Reader(old), to.Reader(f)
	defer oldReader.Close()
	defer newReader.Close()

	half := int64(len(buffer) / 2)
	for left := f.Size; left > 0; left -= half {
		if ctx.Err() != nil {
			return Uncompared, nil
		}

		n := min(left, half)
		oldChunk, newChunk := buffer[:n], buffer[half:half+n]
		if _, err := io.ReadFull(oldReader, oldChunk); err != nil {
			return "", err
		}
		if _, err := io.ReadFull(newReader, newChunk); err != nil {
			return "", err
		}
		if !bytes.Equal(oldChunk, newChunk) {
			return Changed, nil
		}
	}
	return "", nil
}

func dirOf(name string) string { return name[:max(strings.LastIndexByte(name, '/'), 0)] }
