package upkeep

import "testing"

// A blob that was queued before the scan was rewound must not keep the watermark ahead of the scan.
func TestWatermarkAfterRewind(t *testing.T) {
	p := &puller{nextSeq: 10, scanPlacement: Placement{Elsewhere: 8}}
	p.add(&missingBlob{seq: 9})

	if err := p.applyPlacement(t.Context(), Placement{Elsewhere: 3}); err != nil {
		t.Fatal(err)
	}
	if got := p.watermark(); got != 3 {
		t.Errorf("watermark() = %d, want 3", got)
	}
}
