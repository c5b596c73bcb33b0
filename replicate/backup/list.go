package backup

import (
	"context"
	"fmt"
	"io"

	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
)

// Listing is the result of [List].
type Listing struct {
	Span        *continuous.Span   `json:"span,omitempty"` // set only for a continuous backup
	Generations []ListedGeneration `json:"generations,omitempty"`
}

// ListedGeneration describes one generation. Its Name can be used as [RestoreOptions.Generation].
type ListedGeneration struct {
	Name  string        `json:"name"`
	Point catalog.Point `json:"point"`
}

// List returns the generations that can be restored or, for a continuous backup, the time range. It
// needs no decryption key, and does not verify the content.
func List(ctx context.Context, o RestoreOptions) (l Listing, err error) {
	if err := l.read(ctx, o); err != nil {
		return Listing{}, fmt.Errorf("list the backup %s: %w", o.From, err)
	}
	return l, nil
}

func (l *Listing) read(ctx context.Context, o RestoreOptions) error {
	var d files = backupDir{path: o.From}
	if o.Bucket != nil {
		b := bucketDir{store: o.Bucket}
		marker, err := b.readMarker(ctx)
		if err != nil {
			return err
		}
		if marker == continuousMarker {
			span, err := continuous.Moments(ctx, o.Bucket)
			l.Span = &span
			return err
		}
		d = b
	} else if !IsDir(o.From) {
		return usageError("--list needs a backup directory or a bucket; a tar is one generation")
	}

	if checkMarker(ctx, d, encryptedMarker) == nil {
		index, err := readIndex(ctx, d)
		for _, g := range index.Generations {
			l.Generations = append(l.Generations, ListedGeneration{Name: g.Name, Point: g.Point})
		}
		return err
	}

	if err := checkMarker(ctx, d, plainMarker); err != nil {
		return err
	}
	all, err := listGenerations(ctx, d)
	for _, g := range all {
		l.Generations = append(l.Generations, ListedGeneration{Name: g.name, Point: g.manifest.Point})
	}
	return err
}

// Print writes the listing in human-readable form.
func (l Listing) Print(w io.Writer) error {
	if l.Span != nil {
		_, err := fmt.Fprintf(w, "continuous backup: --at takes any time from %s to %s\n",
			formatMoment(l.Span.First), formatMoment(l.Span.Last))
		return err
	}

	for _, g := range l.Generations {
		fmt.Fprintf(w, "%s  cluster %s at entry %d, %s\n", printable.Text(g.Name),
			printable.Text(g.Point.Cluster), g.Point.Index, units.Count(int(g.Point.Manifests), "module version"))
	}
	_, err := fmt.Fprintf(w, "%s; --generation takes a name\n", units.Count(len(l.Generations), "generation"))
	return err
}
