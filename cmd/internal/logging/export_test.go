package logging

var (
	ErrSeverity = errSeverity
	SeverityOf  = severityOf
)
