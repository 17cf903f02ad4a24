// A module of its own, so that the client has no dependencies.
module curia/faults

go 1.24.0

require (
	curia v0.0.0
	github.com/anishathalye/porcupine v1.3.1
)

replace curia => ../
