package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/catalog"
)

// generation is a single backup. A backup directory can contain several generations.
type generation struct {
	name     string
	manifest Manifest
}

func isGenerationName(name string) bool {
	_, err := time.Parse(nameTimeFormat, name)
	return err == nil
}

func lacksCatalog(ctx context.Context, d files, generation string) bool {
	_, err := d.size(ctx, generationFile(generation, catalog.Name))
	return errors.Is(err, fs.ErrNotExist)
}

// isForeign reports whether another program has left an entry of generations/, given the error from
// reading its manifest. A generation that an operator has renamed is not foreign.
func isForeign(ctx context.Context, d files, name string, readErr error) bool {
	if isGenerationName(name) { // a sync tool keeps a deleted directory for the sake of foreign files
		return errors.Is(readErr, fs.ErrNotExist) && lacksCatalog(ctx, d, name)
	}
	return readErr != nil && !errors.Is(readErr, artifact.ErrUnavailable) || lacksCatalog(ctx, d, name)
}

// listGenerations returns the readable generations, oldest first. A damaged manifest is an error, and
// so is an archived one that may be the newest.
func listGenerations(ctx context.Context, d files) ([]generation, error) {
	all, archived, err := readGenerations(ctx, d)
	if err != nil {
		return nil, err
	}
	return all, checkArchivedAreOlder(all, archived)
}

// readGenerations returns the readable generations, oldest first, and the names of those whose
// manifest is archived.
func readGenerations(ctx context.Context, d files) (all []generation, archived []string, _ error) {
	names, err := d.generationNames(ctx)
	if err != nil {
		return nil, nil, err
	}

	for _, name := range names {
		g, err := readGeneration(ctx, d, name)
		switch {
		case isForeign(ctx, d, name, err):
		case errors.Is(err, bucket.ErrArchived):
			archived = append(archived, name)
		case err != nil:
			return nil, nil, err
		default:
			all = append(all, g)
		}
	}

	slices.SortFunc(all, func(a, b generation) int {
		return cmp.Or(cmp.Compare(a.manifest.Point.Index, b.manifest.Point.Index), cmp.Compare(a.name, b.name))
	})
	return all, archived, nil
}

// readGeneration reads the [Manifest] file that describes a generation.
func readGeneration(ctx context.Context, d files, name string) (generation, error) {
	b, err := readAll(ctx, d, generationFile(name, manifestName), maxManifest)
	if err != nil {
		return generation{}, fmt.Errorf("generation %q: %w", name, err)
	}
	manifest, err := parseManifest(b)
	if err != nil {
		return generation{}, fmt.Errorf("generation %q: %w", name, err)
	}
	return generation{name: name, manifest: manifest}, nil
}

func generationFile(generation, file string) string {
	return generationsDir + "/" + generation + "/" + file
}

// chooseGeneration returns the generation with this name, or the newest one if name is "".
func chooseGeneration(ctx context.Context, d files, name string) (generation, error) {
	if name != "" {
		if !filepath.IsLocal(name) || filepath.Base(name) != name || strings.HasPrefix(name, ".") {
			return generation{}, usageError("--generation %q is not a valid name", name)
		}
		return readGeneration(ctx, d, name)
	}

	all, err := listGenerations(ctx, d)
	if err != nil {
		return generation{}, fmt.Errorf("%w; choose another one with --generation", err)
	}
	if len(all) == 0 {
		return generation{}, errNoGeneration
	}

	newest := all[len(all)-1]
	names, err := d.generationNames(ctx)
	for _, name := range names {
		isLater := isGenerationName(name) && name > newest.manifest.Made.Format(nameTimeFormat)
		if isLater && lacksCatalog(ctx, d, name) {
			return generation{}, fmt.Errorf("generation %q is empty, as after an interrupted copy: "+
				"copy it again, or choose an older one with --generation: %w", name, artifact.ErrVerification)
		}
	}
	return newest, err
}

var errNoGeneration = errors.New("it contains no complete backup")
