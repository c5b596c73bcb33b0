package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// laterGeneration is a generation after the one that is restored.
type laterGeneration struct {
	name string
	// download copies its catalog to a new file. If the error matches [artifact.ErrVerification], the
	// file may exist and be partly readable.
	download func(ctx context.Context, path string) error
}

// laterGenerations returns the generations after that of src, the newest first.
func laterGenerations(ctx context.Context, src restoreSource) ([]laterGeneration, error) {
	switch s := src.(type) {
	case *dirSource:
		names, err := s.generationNames(ctx)
		return s.generation.successors(ctx, s.backupDir, names), err
	case *bucketSource:
		names, err := s.generationsWith(ctx, catalog.Name)
		return s.generation.successors(ctx, s.bucketDir, names), err
	case *encryptedSource:
		var all []laterGeneration
		for _, g := range slices.Backward(s.later) {
			other := &encryptedSource{dir: s.dir, ids: s.ids, generation: g}
			all = append(all, laterGeneration{g.Name, other.catalog})
		}
		return all, nil
	}
	return nil, nil
}

// successors returns those of the named generations in d that are later than g, the newest first.
// Without its manifest, the order of a generation is unknown, so it comes first.
func (g generation) successors(ctx context.Context, d files, names []string) (all []laterGeneration) {
	var intact []generation
	for _, name := range slices.Backward(names) {
		other, err := readGeneration(ctx, d, name)
		isLaterByName := isGenerationName(name) && name > g.manifest.Made.Format(nameTimeFormat)
		switch {
		case err == nil && other.manifest.Point.Index > g.manifest.Point.Index:
			intact = append(intact, other)
		case err != nil && isLaterByName && !isForeign(ctx, d, name, err):
			all = append(all, laterGeneration{name, func(ctx context.Context, path string) error {
				return copyWithoutManifest(ctx, d, name, path, err)
			}})
		}
	}

	slices.SortStableFunc(intact, func(a, b generation) int {
		return cmp.Compare(b.manifest.Point.Index, a.manifest.Point.Index)
	})
	for _, other := range intact {
		all = append(all, laterGeneration{other.name, func(ctx context.Context, path string) error {
			return other.copyCatalog(ctx, d, path)
		}})
	}
	return all
}

// copyWithoutManifest copies the catalog of a generation whose manifest is unreadable, and so always
// returns an error.
func copyWithoutManifest(ctx context.Context, d files, generation, path string, manifestErr error) error {
	name := generationFile(generation, catalog.Name)
	size, err := d.size(ctx, name)
	if err != nil {
		return err
	}
	f, err := d.open(ctx, name)
	if err != nil {
		return err
	}
	defer f.Close()

	if _, err := writeCatalog(path, size, &limitedReader{ctx: ctx, r: f}); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return artifact.WithText(errors.Join(manifestErr, artifact.ErrVerification), manifestErr.Error())
}
