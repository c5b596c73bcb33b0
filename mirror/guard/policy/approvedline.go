package policy

// IsApprovedLine reports whether a line of a policy's text is a waiver that [Approve] has added.
func IsApprovedLine(line string) bool { return approvedLine.MatchString(line) }
