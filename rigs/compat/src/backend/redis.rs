//! Redis keys, as the commands that create them, since older servers cannot read the output of
//! `DUMP`. Each line is a JSON array with one character per byte. Keys lack their prefix.

use redis::{Client, cmd};

use super::{
    Store,
    shift::{Shift, now},
};
use crate::scenario::Result;

pub(super) fn dump(store: &Store) -> Result<String> {
    let server = &mut Client::open(store.url.as_str())?.get_connection()?;
    let mut keys: Vec<String> = cmd("KEYS").arg(format!("{}:*", store.name)).query(server)?;
    keys.sort();
    let mut dump = String::new();
    for key in keys {
        // Marks of waiting workers expire within seconds.
        let lasts: i64 = cmd("PTTL").arg(&key).query(server)?;
        if lasts != -1 && lasts < 3_600_000 {
            continue;
        }
        let (write, read, range) = match &*cmd("TYPE").arg(&key).query::<String>(server)? {
            "string" => ("SET", "MGET", &[][..]),
            "list" => ("RPUSH", "LRANGE", &["0", "-1"][..]),
            "set" => ("SADD", "SMEMBERS", &[][..]),
            "hash" => ("HSET", "HGETALL", &[][..]),
            "zset" => ("ZADD", "ZRANGE", &["0", "-1", "WITHSCORES"][..]),
            other => return Err(format!("cannot dump `{key}` of type {other}").into()),
        };
        let mut values: Vec<Vec<u8>> = cmd(read).arg(&key).arg(range).query(server)?;
        if write == "ZADD" {
            // Puts each score before its member.
            values.reverse();
        }
        let mut line = vec![write.to_owned(), key[store.name.len()..].to_owned()];
        line.extend(
            values
                .into_iter()
                .map(|value| value.into_iter().map(char::from).collect()),
        );
        dump += &(serde_json::to_string(&line)? + "\n");
        if lasts > 0 {
            let expiry = ["PEXPIREAT", &line[1], &(now()? + lasts).to_string()];
            dump += &(serde_json::to_string(&expiry)? + "\n");
        }
    }
    Ok(dump)
}

pub(super) fn restore(store: &Store, dump: &str, shift: Shift) -> Result {
    let server = &mut Client::open(store.url.as_str())?.get_connection()?;
    for line in dump.lines() {
        let words: Vec<String> = serde_json::from_str(line)?;
        let mut command = cmd(&words[0]);
        command.arg(format!("{}{}", store.name, shift.text(&words[1])));
        for value in &words[2..] {
            let bytes = shift.text(value).chars().map(|byte| byte as u8).collect();
            command.arg(shift.binary(bytes));
        }
        command.exec(server)?;
    }
    Ok(())
}
