package receive

import (
	"context"
	"slices"

	"modmirror/mirror/remote/rules"
)

// keepDeletedTags migrates the stored rules of a release up to 0.11.0, before the rules in body replace
// them. Those may be the only record of a deleted tag, which they count as retracted. Each version that
// the new rules would list again becomes a deleted tag, until its module's next list.
func (s *Server) keepDeletedTags(ctx context.Context, body []byte) error {
	old := s.Site.Current()
	next, _ := rules.Decode(body) // Adopt reports the error
	if old == nil || old.TagsInLists || !next.TagsInLists {
		return nil
	}

	for path, f := range old.Findings {
		deleted := slices.DeleteFunc(slices.Clone(f.Retracted), func(version string) bool {
			_, isFix := f.Fixes[version]
			isStillOmitted := next.Findings[path] != nil && slices.Contains(next.Findings[path].Retracted, version)
			return isFix || isStillOmitted
		})
		if err := s.Importer.ImportDeletedTags(ctx, path, deleted); err != nil {
			return err
		}
	}
	return nil
}
