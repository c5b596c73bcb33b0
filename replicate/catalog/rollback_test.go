package catalog

import "testing"

func TestWindowBeginsWithTheLevelOfThePreviousRelease(t *testing.T) {
	t.Parallel()
	for level, want := range map[int]bool{firstLevel: false, 24: false, 25: true} {
		if got := HasRollbackWindow(level); got != want {
			t.Errorf("HasRollbackWindow(%d) = %v, want %v", level, got, want)
		}
	}
}

func TestEveryLevelThatWaitsIsDescribed(t *testing.T) {
	t.Parallel()
	for i, feature := range FeaturesAbove(RollbackLevel) {
		if feature == "" {
			t.Errorf("level %d has no row in FeaturesAbove", RollbackLevel+1+i)
		}
	}
}
