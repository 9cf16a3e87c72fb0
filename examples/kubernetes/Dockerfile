# The command `goqueue`. In the root of the repository:
#   docker build -f examples/kubernetes/Dockerfile -t goqueue:local .
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --locked --profile dist --package goqueue-cli

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
COPY --from=build /src/target/dist/goqueue /usr/local/bin/goqueue
USER 65532:65532
EXPOSE 8080
# Without a shell, so that the process gets SIGTERM.
ENTRYPOINT ["goqueue"]
CMD ["serve"]
