//! Runs statements on one connection.

use std::collections::HashMap;

use postgres::types::ToSql;
use postgres::{Client, Statement};

use crate::backend::{Columns, Connection, Dialects, EncodedRow, Result, Sink, Value};

type Parameter<'a> = &'a (dyn ToSql + Sync);

pub(super) struct PostgresConnection {
    client: Client,
    statements: HashMap<&'static str, Statement>,
}

impl PostgresConnection {
    pub(super) fn new(client: Client) -> Self {
        Self { client, statements: HashMap::new() }
    }

    fn prepare(&mut self, sql: &'static str) -> Result<Statement> {
        if let Some(statement) = self.statements.get(sql) {
            return Ok(statement.clone());
        }
        let statement = self.client.prepare(sql)?;
        self.statements.insert(sql, statement.clone());
        Ok(statement)
    }

    fn query_with_arrays(&mut self, sql: &'static str, parameters: &[Vec<u8>], sink: Sink<'_>) -> Result {
        if parameters.is_empty() {
            return Ok(());
        }
        let statement = self.prepare(sql)?;
        let width = statement.params().len();
        let arrays: Vec<Vec<_>> =
            (0..width).map(|first| parameters[first..].iter().step_by(width).collect()).collect();
        let arrays: Vec<_> = arrays.iter().map(|array| array as Parameter<'_>).collect();
        self.client.query(&statement, &arrays)?.iter().try_for_each(|row| sink(row))
    }
}

fn convert<'a>(parameters: &'a [Value<'_>]) -> Vec<Parameter<'a>> {
    let parameters = parameters.iter().map(|value| match value {
        Value::Integer(number) => number as Parameter<'a>,
        Value::Bytes(bytes) => bytes,
        Value::Text(text) => text,
    });
    parameters.collect()
}

impl Connection for PostgresConnection {
    fn choose(&self, sql: Dialects) -> &'static str {
        sql.postgresql
    }

    fn script(&mut self, sql: &str) -> Result {
        Ok(self.client.batch_execute(sql)?)
    }

    fn execute(&mut self, sql: &'static str, parameters: &[Value<'_>]) -> Result<u64> {
        let statement = self.prepare(sql)?;
        Ok(self.client.execute(&statement, &convert(parameters))?)
    }

    fn query(&mut self, sql: &'static str, parameters: &[Value<'_>], sink: Sink<'_>) -> Result {
        let statement = self.prepare(sql)?;
        self.client.query(&statement, &convert(parameters))?.iter().try_for_each(|row| sink(row))
    }

    fn bulk(&mut self, sql: Dialects, parameters: &[Vec<u8>], sink: Sink<'_>) -> Result {
        self.query_with_arrays(sql.postgresql, parameters, sink)
    }

    fn put_rows(&mut self, rows: &[EncodedRow]) -> Result {
        let sql = "INSERT INTO entries SELECT * FROM unnest($1::bytea[], $2::bytea[], $3::bytea[])
            ON CONFLICT (fid) DO UPDATE SET parent = excluded.parent, data = excluded.data";
        self.query_with_arrays(sql, rows.as_flattened(), &mut |_| Ok(()))
    }

    fn begin(&mut self) -> Result {
        self.script("BEGIN ISOLATION LEVEL READ COMMITTED")
    }
}

impl Columns for postgres::Row {
    fn integer(&self, column: usize) -> Result<i64> {
        Ok(self.try_get(column)?)
    }

    fn bytes(&self, column: usize) -> Result<&[u8]> {
        Ok(self.try_get(column)?)
    }

    fn text(&self, column: usize) -> Result<&str> {
        Ok(self.try_get(column)?)
    }
}
