package importer

import (
	"context"
	"fmt"

	"modmirror/cmd/internal/importer/source"
	"modmirror/mirror/artifact"
)

// importGoMod imports only the go.mod file of a private version. It is used when the source
// provides the zip's hash but not the zip itself.
func (r *run) importGoMod(ctx context.Context, v source.Version, s State) (outcome, error) {
	out := outcome{private: true, stored: s.Mod}
	var f files
	if err := f.open(ctx, v); err != nil {
		return out, err
	}
	if f.Mod == nil {
		return out, fmt.Errorf("the source has neither its go.mod nor its zip: %w", errIncomplete)
	}

	modSum := artifact.ModSum(f.Mod)
	if s.ModSum != "" && (modSum != s.ModSum || v.ZipSum != s.ZipSum) {
		out.differences = []string{fmt.Sprintf("the mirror has zip %s and go.mod %s, and the source has %s and %s",
			s.ZipSum, s.ModSum, v.ZipSum, modSum)}
	}
	if out.stored || out.differences != nil {
		return out, nil
	}

	out.differences, out.imported = r.Sums.Versions[v.Module].Compare("the source", modSum, v.ZipSum)
	out.noZip, out.bytes = true, f.size()
	f.ZipSum = v.ZipSum
	if !out.imported || r.DryRun {
		return out, nil
	}
	return out, r.Target.Import(ctx, f.Offer)
}
