# How often does a t-test find a difference of half a standard deviation between two groups of n?
n <- as.integer(commandArgs(TRUE)[1])
difference <- 0.5
experiments <- 4000

# Each experiment has its own seed, so the result does not depend on the number of cores.
experiment <- function(seed) {
  set.seed(seed)
  test <- t.test(rnorm(n), rnorm(n, difference), var.equal = TRUE)
  c(p = test$p.value, process = Sys.getpid())
}
runs <- do.call(rbind, parallel::mclapply(seq_len(experiments), experiment))

power <- mean(runs[, "p"] < 0.05)
exact <- power.t.test(n, difference, strict = TRUE)$power
write.csv(data.frame(n, power, exact), paste0("power-", n, ".csv"), row.names = FALSE)

png(paste0("p-values-", n, ".png"), width = 640, height = 400)
hist(runs[, "p"], breaks = 20, col = "steelblue", main = paste("Two groups of", n), xlab = "p")
invisible(dev.off())

processes <- length(unique(runs[, "process"]))
cat(sprintf("n = %d: power %.3f, cores %d, processes %d\n", n, power, parallel::detectCores(), processes))
