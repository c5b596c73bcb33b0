//go:build !unix

package doctor

func (e *exam) readable() {}

func (e *exam) mayWrite(string) bool { return true }
