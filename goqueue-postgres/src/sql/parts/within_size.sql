-- The ready jobs until their bodies have {bytes} bytes. The length of a large body is known without reading it.
(SELECT ctid, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS before FROM ready) AS sized WHERE before < {bytes}
