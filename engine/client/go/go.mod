module curia

go 1.24.0
