package cluster

// Health says how much of its work a member can do. The status table, the pages and the list of
// problems all start from it, and each adds the details that its readers need.
type Health int

// The values of Health, from the worst to the best.
const (
	Unreachable Health = iota // it does not answer; MemberView.Error has the reason
	NotReady                  // it should get no requests; MemberView.Ready has the reason
	ReadOnly                  // it takes no new artifacts; MemberView.Writes has the reason
	Working
)

// Health returns the worst state that applies to m. A value that m has not reported is no fault.
func (m MemberView) Health() Health {
	switch {
	case !m.Alive:
		return Unreachable
	case m.Ready != "ok" && m.Ready != "":
		return NotReady
	case m.Writes != "ok" && m.Writes != "":
		return ReadOnly
	}
	return Working
}
