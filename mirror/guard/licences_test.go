package guard

import (
	"context"
	"iter"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/licence"
)

// oneLicence is a catalog with the licence of v1.0.0.
type oneLicence struct {
	recorded artifact.Licence
}

func (c oneLicence) Licences(context.Context, string) (map[string]artifact.Licence, error) {
	return map[string]artifact.Licence{"v1.0.0": c.recorded}, nil
}

func (oneLicence) ModuleEpoch(string) uint64 { return 0 }

func (oneLicence) SetLicence(context.Context, module.Version, artifact.Licence, int64) error {
	return nil
}

func (oneLicence) Changes(context.Context, int64) iter.Seq2[artifact.Change, error] { return nil }

func TestOnlyALaterDetectorCorrectsALicence(t *testing.T) {
	mv := module.Version{Path: "example.com/m", Version: "v1.0.0"}
	older := artifact.Licence{Expression: licence.Unknown}
	own := artifact.Licence{Expression: "MIT", Detector: licence.Detector}
	later := artifact.Licence{Expression: "ISC", Detector: licence.Detector + 1}

	for _, tt := range []struct {
		name        string
		catalog     oneLicence
		hasRead     bool
		want        artifact.Licence
		wantCurrent bool
	}{
		{"beside a later release", oneLicence{later}, true, later, true},
		{"after the upgrade", oneLicence{older}, false, older, false},
		{"after the zip is read again", oneLicence{older}, true, own, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l := NewLicences(LicencesConfig{Catalog: tt.catalog})
			if tt.hasRead {
				l.local.put(mv, own)
			}

			got, isCurrent, err := l.lookUp(t.Context(), mv)
			if got != tt.want || isCurrent != tt.wantCurrent || err != nil {
				t.Errorf("lookUp() = %v, %v, %v, want %v, %v", got, isCurrent, err, tt.want, tt.wantCurrent)
			}
			if got, want := len(l.unsaved) > 0, tt.want == own; got != want {
				t.Errorf("a correction is queued: %v, want %v", got, want)
			}
		})
	}
}
