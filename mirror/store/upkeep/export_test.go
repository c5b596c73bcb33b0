package upkeep

// Unproven returns the checker that [Syncer.Run] starts, so that a test can run its steps.
func (sy *Syncer) Unproven() *Unproven { return sy.unproven }
