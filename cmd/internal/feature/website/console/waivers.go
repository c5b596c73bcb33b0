package console

import (
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/toolchain"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/web/layout"
)

// waivers returns the matching waiver requests that the visitor may see, or none if the call fails.
func (v *pageState) waivers(match func(api.Waiver) bool) []api.Waiver {
	// The error is ignored, because the page is still useful without the list of waiver requests.
	all, _ := call(v, api.ListWaivers, api.None{})
	return slices.DeleteFunc(all, func(w api.Waiver) bool { return !match(w) })
}

// endingWaiver is a waiver that ends soon.
type endingWaiver struct {
	policy.Waiver
	IsExact bool // whether it names one version, which has a page for a renewal
}

// endingWaivers returns the waivers that end within two weeks, also those written into the policy.
func (v *pageState) endingWaivers() (ending []endingWaiver) {
	all, _ := v.config.Guard.EndingWaivers(v.r.Context(), 14*24*time.Hour) // the overview shows the problem
	for _, w := range all {
		mv := module.Version{Path: w.Pattern, Version: w.Versions}
		isExact := module.CheckPath(mv.Path) == nil && artifact.IsCanonical(mv) && mv.Path != toolchain.Path
		ending = append(ending, endingWaiver{w, isExact})
	}
	return ending
}

func showWaivers(v *pageState) error {
	all, err := call(v, api.ListWaivers, api.None{})
	if err != nil {
		return err
	}

	var open, decided []api.Waiver
	for _, w := range all {
		if w.State == api.WaiverOpen {
			open = append(open, w)
		} else {
			decided = append(decided, w)
		}
	}
	slices.Reverse(open) // oldest request first

	const defaultWaiverDays = 14
	v.Data = struct {
		Open, Decided []api.Waiver
		Until         time.Time
	}{
		Open:    open,
		Decided: firstRows(v, decided, "waiver list"),
		Until:   v.Now.AddDate(0, 0, defaultWaiverDays),
	}
	return nil
}

func approve(v *pageState) error { return decide(v, api.ApproveWaiver) }
func decline(v *pageState) error { return decide(v, api.DeclineWaiver) }

func decide(v *pageState, e api.Endpoint[api.WaiverDecision, api.Waiver]) error {
	q := api.WaiverDecision{ID: v.field("id"), Until: v.field("until"), Reason: v.field("reason")}
	w, err := call(v, e, q)
	if err != nil {
		var isRepeat bool
		if w, isRepeat = v.ownDecision(q, e.Spec == api.ApproveWaiver.Spec); !isRepeat {
			return err
		}
	}

	verdict := layout.Warn // the waiver is overruled, or a reload finds it withdrawn
	if w.State == api.WaiverApproved || w.State == api.WaiverDeclined {
		verdict = layout.OK
	}
	v.showOutcome(verdict, w.Confirmation, "The request for %s@%s is %s.", w.Module, w.Version, w.State)
	v.warn(w.Warnings)
	return nil
}
